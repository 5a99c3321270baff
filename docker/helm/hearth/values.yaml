# The manual's chapter "Kubernetes" explains these values. `domain`, `existingSecret` and `image.repository` are required.

# The XMPP domain: the part after the @ in the addresses of users. Only the first start reads it.
domain: ""

# Name of a Secret in the same namespace, with these keys:
#   database-url     postgres://user:password@host/database, or mysql://…
#   secret-key       64 hexadecimal digits, from `openssl rand -hex 32`. Keep a copy of it.
#   admin-password   optional: password of the first administrator, admin@<domain>
#   cluster-secret   optional: a server needs it to join the cluster, in addition to the database
existingSecret: ""

image:
  # Where you have pushed the image.
  repository: ""
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of Secrets for the registry.
  pullSecrets: []

replicas: 3

tls:
  # Name of a Secret of type kubernetes.io/tls, for example from cert-manager. A renewal needs no restart.
  existingSecret: ""

acme:
  # true: you agree to the terms of Let's Encrypt, and the servers order their certificates there. Opens port 80.
  agreeToTerms: false

service:
  type: LoadBalancer
  # With Local, the servers see the addresses of clients. Their limits and lockouts need those.
  externalTrafficPolicy: Local
  annotations: {}

networkPolicy:
  # Admits anyone to the Service's ports, only Hearth's pods to the cluster port, and nothing else.
  enabled: true
  # NetworkPolicy peers that may scrape metrics on port 9090.
  metricsFrom: []
  # More ingress rules, such as for external components (5275) or a reverse proxy (7070).
  extraIngress: []

# More settings, as in `HEARTH_LOG__FORMAT: json`. They override those of the chart.
env: {}
# More settings from Secrets and ConfigMaps, as in a container's `envFrom`.
envFrom: []

# More files, such as the root certificate of the database.
extraVolumes: []
extraVolumeMounts: []

resources:
  requests:
    cpu: 250m
    memory: 256Mi

podAnnotations:
  prometheus.io/scrape: "true"
  prometheus.io/port: "9090"
nodeSelector: {}
tolerations: []
affinity: {}
