# A StatefulSet is used only for stable pod names. The pods are interchangeable and have no persistent volumes.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "hearth.name" . }}
  labels:
    {{- include "hearth.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ include "hearth.name" . }}-pods
  podManagementPolicy: Parallel
  # During a rolling update, gives the load balancer time to pick up each new pod before the next one stops.
  minReadySeconds: 10
  selector:
    matchLabels:
      {{- include "hearth.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "hearth.labels" . | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      # Nodes discover their peers through the database and never call the Kubernetes API.
      automountServiceAccountToken: false
      # A Service named hearth would inject HEARTH_* variables, which look like configuration keys.
      enableServiceLinks: false
      # Covers the preStop sleep plus up to 43 s of graceful shutdown.
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ . | quote }}
        {{- end }}
      {{- end }}
      containers:
        - name: hearth
          image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef: { fieldPath: metadata.namespace }
            {{- $secret := .Values.existingSecret | quote }}
            - name: HEARTH_DATABASE__URL
              valueFrom:
                secretKeyRef: { name: {{ $secret }}, key: database-url }
            - name: HEARTH_SECRET_KEY
              valueFrom:
                secretKeyRef: { name: {{ $secret }}, key: secret-key }
            - name: HEARTH_FIRST_ADMIN__PASSWORD
              valueFrom:
                secretKeyRef: { name: {{ $secret }}, key: admin-password, optional: true }
            - name: HEARTH_CLUSTER__SECRET
              valueFrom:
                secretKeyRef: { name: {{ $secret }}, key: cluster-secret, optional: true }
            {{- range $name, $value := mergeOverwrite (include "hearth.settings" . | fromYaml) .Values.env }}
            - name: {{ $name }}
              {{- /* Helm reads numbers as floats, and would write 1000000 as 1e+06. */}}
              value: {{ kindIs "float64" $value | ternary (int64 $value) $value | quote }}
            {{- end }}
          {{- with .Values.envFrom }}
          envFrom:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          ports:
            - { name: xmpp-client, containerPort: 5222 }
            - { name: xmpps-client, containerPort: 5223 }
            - { name: xmpp-server, containerPort: 5269 }
            - { name: cluster, containerPort: 5701 }
            - { name: https, containerPort: 7443 }
            - { name: acme, containerPort: 8080 }
            - { name: metrics, containerPort: 9090 }
          # Allow 15 minutes to wait for the database and run schema migrations.
          startupProbe:
            httpGet: { path: /healthz, port: metrics }
            periodSeconds: 2
            failureThreshold: 450
          # Independent of the database and of peers, because a restart would fix neither.
          livenessProbe:
            httpGet: { path: /healthz, port: metrics }
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /readyz, port: metrics }
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          lifecycle:
            # Wait for the pod to leave the Service's endpoints. On SIGTERM, the node drains its clients to its peers.
            preStop:
              sleep: { seconds: 10 }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/hearth }
            {{- if .Values.tls.existingSecret }}
            - { name: tls, mountPath: /etc/hearth/tls, readOnly: true }
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        # Holds the control socket and temporary files. All persistent state is in the database.
        - name: data
          emptyDir: {}
        {{- with .Values.tls.existingSecret }}
        - name: tls
          secret: { secretName: {{ . | quote }}, defaultMode: 288 } # 0440
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "hearth.selector" . | nindent 14 }}
      {{- range $key := list "nodeSelector" "tolerations" "affinity" }}
      {{- with get $.Values $key }}
      {{ $key }}:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- end }}
