{{/* Base resource name. Label values are limited to 63 characters, and the pod's revision label appends 11. */}}
{{- define "hearth.name" -}}
{{- $name := contains "hearth" .Release.Name | ternary .Release.Name (printf "%s-hearth" .Release.Name) -}}
{{- $name | trunc 52 | trimSuffix "-" -}}
{{- end -}}

{{- define "hearth.selector" -}}
app.kubernetes.io/name: hearth
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "hearth.labels" -}}
{{ include "hearth.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end -}}

{{/* Non-secret environment variables, as a YAML map. `.Values.env` overrides them. */}}
{{- define "hearth.settings" -}}
HEARTH_DOMAIN: {{ .Values.domain | quote }}
HEARTH_PROPERTIES__CLUSTER__ENABLED: "true"
HEARTH_PROPERTIES__HTTP__PUBLIC_URL: {{ printf "https://%s" .Values.domain | quote }}
HEARTH_CLUSTER__PORTS: "5701"
# A stable node ID lets a replacement pod reuse its predecessor's entry in the node list.
HEARTH_CLUSTER__NODE_ID: $(POD_NAME).$(POD_NAMESPACE)
# Keep the admin console unreachable from other pods. Use `kubectl port-forward` to port 9090.
HEARTH_ADMIN__TLS_LISTEN: ""
{{- if .Values.tls.existingSecret }}
HEARTH_TLS__CERTIFICATE: /etc/hearth/tls/tls.crt
HEARTH_TLS__KEY: /etc/hearth/tls/tls.key
{{- end }}
{{- if .Values.acme.agreeToTerms }}
HEARTH_ACME__AGREE_TO_TERMS: "true"
HEARTH_PROPERTIES__ACME__ENABLED: "true"
{{- end }}
{{- end -}}
