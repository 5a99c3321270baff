# Public Service for c2s, HTTPS and federation. Any pod can accept any connection.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "hearth.name" . }}
  labels:
    {{- include "hearth.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  {{- if ne .Values.service.type "ClusterIP" }}
  externalTrafficPolicy: {{ .Values.service.externalTrafficPolicy }}
  {{- end }}
  selector:
    {{- include "hearth.selector" . | nindent 4 }}
  ports:
    - { name: xmpp-client, port: 5222, targetPort: xmpp-client }
    - { name: xmpps-client, port: 5223, targetPort: xmpps-client }
    - { name: xmpp-server, port: 5269, targetPort: xmpp-server }
    - { name: https, port: 443, targetPort: https }
    {{- if .Values.acme.agreeToTerms }}
    - { name: acme, port: 80, targetPort: acme }
    {{- end }}
---
# Headless Service for per-pod DNS. Includes unready pods so that they can still be scraped.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "hearth.name" . }}-pods
  labels:
    {{- include "hearth.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "hearth.selector" . | nindent 4 }}
  ports:
    - { name: metrics, port: 9090, targetPort: metrics }
