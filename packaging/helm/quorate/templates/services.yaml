# For clients: any node that can serve them.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "quorate.name" . }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "quorate.selector" . | nindent 4 }}
  ports:
    - { name: client, port: 2281, targetPort: client }
    - { name: http, port: 9181, targetPort: http }
    - { name: zookeeper, port: 2181, targetPort: zookeeper }
    {{- if .Values.etcd.enabled }}
    - { name: etcd, port: 2379, targetPort: etcd }
    {{- end }}
---
# Gives each pod a name. Nodes must find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "quorate.name" . }}-nodes
  labels: {{- include "quorate.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "quorate.selector" . | nindent 4 }}
  ports:
    - { name: client, port: 2281, targetPort: client }
    - { name: peer, port: 2381, targetPort: peer }
    - { name: http, port: 9181, targetPort: http }
