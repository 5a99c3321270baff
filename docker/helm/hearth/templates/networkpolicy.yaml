{{- if .Values.networkPolicy.enabled }}
# Ingress only: federation, push and webhooks connect to arbitrary destinations.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "hearth.name" . }}
  labels:
    {{- include "hearth.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "hearth.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    # By number, because some network plugins do not resolve named ports.
    - ports:
        - port: 5222
        - port: 5223
        - port: 5269
        - port: 7443
        {{- if .Values.acme.agreeToTerms }}
        - port: 8080
        {{- end }}
    - from:
        - podSelector:
            matchLabels:
              {{- include "hearth.selector" . | nindent 14 }}
      ports:
        - port: 5701
    {{- with .Values.networkPolicy.metricsFrom }}
    - from:
        {{- toYaml . | nindent 8 }}
      ports:
        - port: 9090
    {{- end }}
    {{- with .Values.networkPolicy.extraIngress }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}
