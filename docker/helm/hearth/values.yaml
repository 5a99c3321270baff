# See "Deploy on Kubernetes with Helm" in the manual. `domain`, `existingSecret` and `image.repository` are required.

# The XMPP domain (example.org in user@example.org). Used only on first start.
domain: ""

# Name of a Secret in the same namespace, with these keys:
#   database-url     postgres://user:password@host/database, or mysql://…
#   secret-key       encryption key: 64 hex digits from `openssl rand -hex 32`. Back it up.
#   admin-password   optional: password of the first administrator, admin@<domain>
#   cluster-secret   optional: shared secret that a node needs, besides database access, to join the cluster
existingSecret: ""

image:
  # The repository you pushed the image to.
  repository: ""
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of image pull Secrets.
  pullSecrets: []

replicas: 3

tls:
  # Name of a kubernetes.io/tls Secret, for example from cert-manager. Renewals take effect without a restart.
  existingSecret: ""

acme:
  # Set to true to accept the Let's Encrypt terms of service and obtain certificates automatically. Opens port 80.
  agreeToTerms: false

service:
  type: LoadBalancer
  # Local preserves client IP addresses, which rate limits and lockouts depend on.
  externalTrafficPolicy: Local
  annotations: {}

networkPolicy:
  # Denies all ingress except to the Service's ports (from anywhere) and the cluster port (from Hearth pods).
  enabled: true
  # NetworkPolicy peers that may scrape metrics on port 9090.
  metricsFrom: []
  # Additional ingress rules, such as for external components (5275) or a reverse proxy (7070).
  extraIngress: []

# Additional environment variables, such as `HEARTH_LOG__FORMAT: json`. These override the chart's defaults.
env: {}
# Additional environment variables from Secrets and ConfigMaps, in the format of a container's `envFrom`.
envFrom: []

# Additional volumes, for example for the database's CA certificate.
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
