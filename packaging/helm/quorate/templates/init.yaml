# Creates the cluster when all pods are running, unless it exists. It is tried again until then.
# An upgrade may correct an installation that never started, and a job can't be changed. So each
# revision has a job of its own.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "quorate.name" . }}-init-{{ .Release.Revision }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
spec:
  backoffLimit: 20
  template:
    metadata:
      labels:
        app.kubernetes.io/name: quorate
        app.kubernetes.io/instance: {{ .Release.Name }}
        app.kubernetes.io/component: init
    spec:
      restartPolicy: OnFailure
      automountServiceAccountToken: false
      # Their names would begin like those of settings.
      enableServiceLinks: false
      securityContext: {{- include "quorate.podSecurity" . | nindent 8 }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: init
          image: {{ include "quorate.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          securityContext: {{- include "quorate.security" . | nindent 12 }}
          args: [cluster, init, --if-new{{ if eq (int .Values.replicas) 1 }}, --single{{ end }}]
          env:
            - name: QUORATE_ENDPOINTS
              value: {{ ternary "quorates" "quorate" (ne .Values.tls.secret "") }}://{{ include "quorate.name" . }}-1.{{ include "quorate.domain" . }}
          {{- if .Values.tls.secret }}
            - { name: QUORATE_TLS_CA, value: /etc/quorate/client-ca.crt }
            - { name: QUORATE_TLS_CERT, value: /etc/quorate/client-admin.crt }
            - { name: QUORATE_TLS_KEY, value: /etc/quorate/client-admin.key }
          volumeMounts:
            - { name: tls, mountPath: /etc/quorate, readOnly: true }
      volumes:
        - name: tls
          secret: { secretName: {{ .Values.tls.secret }}, defaultMode: 0440 }
          {{- end }}
