# Evict one pod at a time, so that its clients can reconnect to the others.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "hearth.name" . }}
  labels:
    {{- include "hearth.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- include "hearth.selector" . | nindent 6 }}
