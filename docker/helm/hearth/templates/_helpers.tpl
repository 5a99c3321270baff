{{/* Name of all objects. A pod's label with its revision has 11 more characters, and at most 63. */}}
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

{{/* Settings that are no secrets, as a YAML map. The value `env` overrides them. */}}
{{- define "hearth.settings" -}}
HEARTH_DOMAIN: {{ .Values.domain | quote }}
HEARTH_PROPERTIES__CLUSTER__ENABLED: "true"
HEARTH_PROPERTIES__HTTP__PUBLIC_URL: {{ printf "https://%s" .Values.domain | quote }}
HEARTH_CLUSTER__PORTS: "5701"
# A pod that replaces a crashed one has its name, and so takes its place in the list of servers.
HEARTH_CLUSTER__NODE_ID: $(POD_NAME).$(POD_NAMESPACE)
# Other pods cannot reach the console. `kubectl port-forward` reaches it at port 9090.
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
