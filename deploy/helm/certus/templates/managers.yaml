apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
  labels:
    {{- include "certus.labels" . | nindent 4 }}
spec:
  serviceName: {{ .Release.Name }}-peers
  replicas: {{ .Values.replicas }}
  # All managers start at once, because none is ready before a majority runs. Updates still replace one after another.
  podManagementPolicy: Parallel
  # The volumes have the keys of the cluster.
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels:
      {{- include "certus.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "certus.labels" . | nindent 8 }}
    spec:
      serviceAccountName: {{ .Release.Name }}
      # For the Secrets, and for the keys that verify the service accounts of workers.
      automountServiceAccountToken: true
      # Variables of the Service `certus` would begin like those of the program.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        # Otherwise each start makes the keys readable for the group.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      topologySpreadConstraints:
        {{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
        - topologyKey: {{ . }}
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "certus.selector" $ | nindent 14 }}
        {{- end }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      containers:
        - name: manager
          image: {{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - kubernetes
            - manager
            - --data-dir=/var/lib/certus/manager
            - --join-secret=$(NAME)-join
            - --operator-secret=$(NAME)-operator
            - --advertise=$(POD).$(NAME)-peers.$(NAMESPACE).svc:7443
            - --public-name=$(NAME).$(NAMESPACE).svc
            - --health-listen=0.0.0.0:7445
            - --metrics-listen=0.0.0.0:9464
            - --metrics-open
            {{- with .Values.cluster }}
            - --cluster={{ . }}
            {{- end }}
            {{- range .Values.workers }}
            - --service-account={{ . }}
            {{- end }}
            {{- if .Values.podCertificates }}
            - --pod-signer={{ .Release.Name }}.{{ .Release.Namespace }}.svc/pods
            {{- end }}
            {{- range .Values.podCertificates }}
            - --pod-certificate={{ . }}
            {{- end }}
            {{- with .Values.extraArgs }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          env:
            - name: NAME
              value: {{ .Release.Name }}
            - name: POD
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
          ports:
            - name: managers
              containerPort: 7443
              protocol: TCP
            - name: acme
              containerPort: 7444
              protocol: TCP
            - name: health
              containerPort: 7445
              protocol: TCP
            - name: metrics
              containerPort: 9464
              protocol: TCP
          # A manager that was off for long first copies what it missed.
          startupProbe:
            httpGet:
              path: /health
              port: health
            periodSeconds: 5
            failureThreshold: 60
          # Not /ready: without a majority all managers would be restarted again and again.
          livenessProbe:
            httpGet:
              path: /health
              port: health
            timeoutSeconds: 5
          readinessProbe:
            httpGet:
              path: /ready
              port: health
            periodSeconds: 5
            timeoutSeconds: 5
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop:
                - ALL
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - name: data
              mountPath: /var/lib/certus
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes:
          - ReadWriteOnce
        {{- with .Values.storage.className }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name }}
  labels:
    {{- include "certus.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  # A manager that is not ready protects nothing: it may be evicted.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- include "certus.selector" . | nindent 6 }}
