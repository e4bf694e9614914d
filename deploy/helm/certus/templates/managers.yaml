{{- $name := include "certus.name" . -}}
{{- $passphrase := .Values.passphrase | default dict -}}
apiVersion: apps/v1
kind: StatefulSet
{{ include "certus.metadata" (dict "top" .) }}
spec:
  serviceName: {{ $name }}-peers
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
        {{- include "certus.labels" (list . .Values.podLabels) | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ include "certus.serviceAccount" . }}
      # For the Secrets, and for the keys that verify the service accounts of workers.
      automountServiceAccountToken: true
      # Variables of the Service `certus` would begin like those of the program.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 60
      securityContext:
        {{- include "certus.podSecurityContext" . | nindent 8 }}
      topologySpreadConstraints:
        {{- with .Values.topologySpreadConstraints }}
        {{- toYaml . | nindent 8 }}
        {{- else }}
        {{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
        - topologyKey: {{ . }}
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "certus.selector" $ | nindent 14 }}
        {{- end }}
        {{- end }}
      {{- with .Values.affinity }}
      affinity:
        {{- toYaml . | nindent 8 }}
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
          image: {{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}{{ with .Values.image.digest }}@{{ . }}{{ end }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - kubernetes
            - manager
            - --data-dir=/var/lib/certus/manager
            - --join-secret=$(NAME)-join
            - --operator-secret=$(NAME)-operator
            - --public-name=$(NAME).$(NAMESPACE).svc
            {{- /* [::] means IPv6 and IPv4, whichever the pod has. */}}
            {{- $options := dict "--advertise" "$(POD).$(NAME)-peers.$(NAMESPACE).svc:7443" "--health-listen" "[::]:7445" "--metrics-listen" "[::]:9464" }}
            {{- range $option, $value := $options }}
            {{- if not (include "certus.hasArgument" (list $ $option)) }}
            - {{ $option }}={{ $value }}
            {{- end }}
            {{- end }}
            - --metrics-open
            {{- if $passphrase.secretName }}
            - --passphrase-file=/etc/certus-passphrase/passphrase
            {{- end }}
            {{- with .Values.cluster }}
            - --cluster={{ . }}
            {{- end }}
            {{- if .Values.publishRoots }}
            - --publish-roots=$(NAME)-root
            {{- end }}
            {{- range .Values.workers }}
            - --service-account={{ . }}
            {{- end }}
            {{- if .Values.podCertificates }}
            - --pod-signer={{ $name }}.{{ .Release.Namespace }}.svc/pods
            {{- end }}
            {{- range .Values.podCertificates }}
            - --pod-certificate={{ . }}
            {{- end }}
            {{- with .Values.extraArgs }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          env:
            - name: NAME
              value: {{ $name }}
            - name: POD
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            # Otherwise glibc keeps freed memory in each thread's heap, and the manager grows with every burst of joins.
            - name: MALLOC_ARENA_MAX
              value: "1"
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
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
            {{- include "certus.securityContext" . | nindent 12 }}
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - name: data
              mountPath: /var/lib/certus
            {{- if $passphrase.secretName }}
            - name: passphrase
              mountPath: /etc/certus-passphrase
              readOnly: true
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      {{- if or $passphrase.secretName .Values.extraVolumes }}
      volumes:
        {{- with $passphrase.secretName }}
        - name: passphrase
          secret:
            secretName: {{ quote . }}
            defaultMode: 0400
            items:
              - key: {{ $passphrase.key | default "passphrase" | quote }}
                path: passphrase
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- end }}
  {{- /* Kubernetes refuses an upgrade that changes anything here, labels too. */}}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes:
          - ReadWriteOnce
        {{- with .Values.storage.className }}
        {{- /* By the convention of charts, `-` turns dynamic provisioning off. */}}
        storageClassName: {{ eq . "-" | ternary "" . | quote }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
{{ include "certus.metadata" (dict "top" .) }}
spec:
  maxUnavailable: 1
  # A manager that is not ready protects nothing: it may be evicted.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- include "certus.selector" . | nindent 6 }}
