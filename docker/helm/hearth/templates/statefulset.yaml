# A StatefulSet only for the stable names of its pods. They have no persistent volumes, no order and no roles.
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
  # During an upgrade, the load balancer finds each new pod before the next one stops.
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
      # The servers find each other in the database, and never ask Kubernetes.
      automountServiceAccountToken: false
      # Otherwise a Service named hearth would set variables that look like settings.
      enableServiceLinks: false
      # The pause of preStop, and at most 43 s for the server.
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
          # Up to 15 minutes: the server waits for the database, and a new version may have to change its tables.
          startupProbe:
            httpGet: { path: /healthz, port: metrics }
            periodSeconds: 2
            failureThreshold: 450
          # Does not depend on the database or on other pods: a restart would not help there.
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
            # The Service drops the pod meanwhile. SIGTERM follows, and the server hands its clients over to the others.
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
        # For the control socket and temporary files. Everything that must last is in the database.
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
