apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "quorate.name" . }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ include "quorate.name" . }}-nodes
  # Pod 1 is node 1, with the certificate node-1-peer.crt.
  ordinals: { start: 1 }
  # A new cluster needs all nodes at once. Updates still restart one after the other.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "quorate.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "quorate.selector" . | nindent 8 }}
        app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      automountServiceAccountToken: false
      # Their names would begin like those of settings.
      enableServiceLinks: false
      # Handing over leadership and clients takes up to node.drain_timeout_ms, 10 s.
      terminationGracePeriodSeconds: 30
      securityContext: {{- include "quorate.podSecurity" . | nindent 8 }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      topologySpreadConstraints:
        {{- range $key := list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
        - topologyKey: {{ $key }}
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "quorate.selector" $ | nindent 14 }}
        {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.affinity }}
      affinity: {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: quorate
          image: {{ include "quorate.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          securityContext: {{- include "quorate.security" . | nindent 12 }}
          env:
            - name: POD
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: NODE
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" } }
          args:
            - serve
            - --data=/var/lib/quorate/node
            - --join={{ include "quorate.join" . }}
            - --listen=0.0.0.0:2281
            - --peer-listen=0.0.0.0:2381
            - --http-listen=0.0.0.0:9181
            - --zookeeper-listen=0.0.0.0:2181
            - --set=node.name=$(POD)
            - --set=listen.advertise_client=$(POD).{{ include "quorate.domain" . }}:2281
            - --set=listen.advertise_peer=$(POD).{{ include "quorate.domain" . }}:2381
            - --set=listen.advertise_http=$(POD).{{ include "quorate.domain" . }}:9181
            - --set=listen.http_names={{ include "quorate.httpNames" . }}
            {{- if .Values.etcd.enabled }}
            - --etcd-listen=0.0.0.0:2379
            {{- end }}
            {{- if .Values.tls.secret }}
            - --set=tls.http=true
            - --set=tls.peer.cert=/etc/quorate/node-$(NODE)-peer.crt
            - --set=tls.peer.key=/etc/quorate/node-$(NODE)-peer.key
            - --set=tls.peer.ca=/etc/quorate/peer-ca.crt
            - --set=tls.client.cert=/etc/quorate/node-$(NODE)-client.crt
            - --set=tls.client.key=/etc/quorate/node-$(NODE)-client.key
            - --set=tls.client.ca=/etc/quorate/client-ca.crt
            - {{ printf "--set=access.admins=%s" (join ";" .Values.admins) | quote }}
            {{- else }}
            - --insecure
            {{- end }}
            {{- range $key, $value := .Values.settings }}
            {{- /* Helm prints large numbers as 1e+08, but not in JSON. */}}
            - {{ printf "--set=%s=%s" $key (ternary $value (toJson $value) (kindIs "string" $value)) | quote }}
            {{- end }}
          ports:
            - { name: client, containerPort: 2281 }
            - { name: peer, containerPort: 2381 }
            - { name: http, containerPort: 9181 }
            - { name: zookeeper, containerPort: 2181 }
            {{- if .Values.etcd.enabled }}
            - { name: etcd, containerPort: 2379 }
            {{- end }}
          {{- $scheme := ternary "HTTPS" "HTTP" (ne .Values.tls.secret "") }}
          livenessProbe:
            httpGet: { path: /livez, port: http, scheme: {{ $scheme }} }
            initialDelaySeconds: 5
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /readyz, port: http, scheme: {{ $scheme }} }
            periodSeconds: 5
            timeoutSeconds: 2
          {{- with .Values.resources }}
          resources: {{- toYaml . | nindent 12 }}
          {{- end }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/quorate }
            {{- if .Values.tls.secret }}
            - { name: tls, mountPath: /etc/quorate, readOnly: true }
            {{- end }}
      {{- if .Values.tls.secret }}
      volumes:
        - name: tls
          secret: { secretName: {{ .Values.tls.secret }}, defaultMode: 0440 }
      {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.class }}
        storageClassName: {{ . }}
        {{- end }}
        resources: { requests: { storage: {{ .Values.storage.size }} } }
