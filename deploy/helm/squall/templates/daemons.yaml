{{- $root := . -}}
{{- $name := include "squall.name" . -}}
{{- include "squall.checkTls" .Values.tls -}}
{{- $tls := include "squall.tlsMode" . -}}
{{- $scheme := ternary "HTTP" "HTTPS" (eq $tls "none") -}}
{{- include "squall.checkPodSecurity" . -}}
{{- if kindIs "float64" .Values.image.tag -}}
{{- fail (printf "image.tag was read as the number %v: put it in quotes, or use --set-string" .Values.image.tag) -}}
{{- end -}}
{{- range $role := list "master" "worker" }}
{{- $values := ternary $root.Values.masters $root.Values.workers (eq $role "master") }}
{{- $grpc := ternary 7400 7500 (eq $role "master") }}
{{- $ownSecret := get $root.Values.tls (printf "%sSecretName" $role) }}
{{- $secret := $ownSecret | default $root.Values.tls.secretName }}
{{- /* Running slots as another user requires root with a few capabilities. */}}
{{- $apart := and (eq $role "worker") $root.Values.workers.slotsRunAs }}
{{- $autoscaled := and (eq $role "worker") $root.Values.workers.autoscaling.enabled }}
{{- $secrets := and (eq $role "worker") $values.secrets | default (list) }}
{{- $awsRole := and (eq $role "worker") $values.awsRoleArn }}
{{- $existing := dict }}
{{- if $root.Values.checkCluster }}
{{- $existing = lookup "apps/v1" "StatefulSet" $root.Release.Namespace (printf "%s-%s" $name $role) }}
{{- end }}
{{- include "squall.checkStorage" (dict "role" $role "values" $values "existing" $existing) }}
{{- include "squall.checkTlsChange" (dict "name" $name "mode" $tls "existing" $existing) }}
{{- if eq $role "master" }}
{{- include "squall.checkMasters" (dict "values" $values "existing" $existing) }}
{{- end }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}-{{ $role }}
  labels: {{- include "squall.labels" $root | nindent 4 }}
spec:
  serviceName: {{ $name }}-{{ $role }}
  {{- if not $autoscaled }}
  replicas: {{ $values.replicas }}
  {{- else if $existing }}
  # Keep the autoscaler's number. Removing the field would reset it to 1.
  replicas: {{ $existing.spec.replicas }}
  {{- end }}
  # Start pods in parallel, because the masters wait for each other.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- include "squall.labels" $root | nindent 6 }}
      app.kubernetes.io/component: {{ $role }}
  template:
    metadata:
      labels:
        {{- include "squall.labels" $root | nindent 8 }}
        app.kubernetes.io/component: {{ $role }}
      annotations:
        # Daemons read their configuration once, so a change must replace the pods.
        checksum/config: {{ $root.Files.Get (printf "files/%s.toml" $role) | sha256sum }}
    spec:
      {{- if eq $role "worker" }}
      # On SIGTERM, a worker migrates its executors, and then drains its slots.
      terminationGracePeriodSeconds: {{ add ($values.drainTimeoutSeconds | default 120) 30 }}
      {{- else }}
      terminationGracePeriodSeconds: 30
      {{- end }}
      {{- include "squall.podSettings" (dict "root" $root "role" $role "values" $values) | nindent 6 }}
      {{- with include "squall.serviceAccount" $root }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      securityContext:
        runAsNonRoot: {{ not $apart }}
        runAsUser: {{ ternary 0 10001 (not (empty $apart)) }}
        fsGroup: 10001
        # Otherwise each restart would make the daemon's private files accessible to the group.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      {{- if eq $tls "generated" }}
      {{- $hosts := printf "$(POD_NAME).%s-%s" $name $role }}
      {{- if eq $role "master" }}
      {{- $hosts = printf "%s,localhost,127.0.0.1" (include "squall.dashboardHosts" $root) }}
      {{- end }}
      # Only this container gets the CA's key. Helm cannot put a Squall identity into a certificate itself.
      initContainers:
        - name: credentials
          image: "{{ $root.Values.image.repository }}:{{ $root.Values.image.tag }}"
          imagePullPolicy: {{ $root.Values.image.pullPolicy }}
          command: [sh, -c, {{ $root.Files.Get "files/credentials.sh" | replace "$" "$$" | toJson }}, credentials]
          args: {{ list $role "$(POD_NAME)" $hosts "/etc/squall/authority" "/etc/squall/tls" "/var/lib/squall" | toJson }}
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop: ["ALL"]
          resources: {{- toYaml $values.resources | nindent 12 }}
          volumeMounts:
            - { name: authority, mountPath: /etc/squall/authority, readOnly: true }
            - { name: tls, mountPath: /etc/squall/tls }
            - { name: data, mountPath: /var/lib/squall }
      {{- end }}
      containers:
        - name: {{ $role }}
          image: "{{ $root.Values.image.repository }}:{{ $root.Values.image.tag }}"
          imagePullPolicy: {{ $root.Values.image.pullPolicy }}
          args: [{{ $role | quote }}, "--config", "/etc/squall/{{ $role }}.toml"]
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop: ["ALL"]
              {{- if $apart }}
              add: ["CHOWN", "DAC_OVERRIDE", "FOWNER", "KILL", "SETGID", "SETUID"]
              {{- end }}
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: SQUALL_NAME
              value: "$(POD_NAME)"
            - name: SQUALL_ADVERTISE
              value: "$(POD_NAME).{{ $name }}-{{ $role }}:{{ $grpc }}"
            - name: SQUALL_MASTERS
              value: {{ include "squall.masters" $root | quote }}
            {{- if eq $role "master" }}
            - name: SQUALL_DASHBOARD_HOSTS
              value: {{ include "squall.dashboardHosts" $root | quote }}
            {{- end }}
            {{- if eq $role "worker" }}
            {{- with $values.drainTimeoutSeconds }}
            - name: SQUALL_DRAIN_TIMEOUT
              value: "{{ int . }}s"
            {{- end }}
            {{- if not (kindIs "invalid" $values.slots) }}
            - name: SQUALL_SLOTS_COUNT
              value: {{ $values.slots | quote }}
            {{- end }}
            {{- end }}
            {{- if $autoscaled }}
            # A worker would otherwise count the cores of its whole node, which it shares with the pods that are added.
            - name: SQUALL_CAPACITY_CPU_PERCENT
              value: {{ dig "resources" "requests" "cpu" "" $values | required "workers.autoscaling needs workers.resources.requests.cpu" | include "squall.cpuPercent" | quote }}
            {{- end }}
            {{- if $apart }}
            - name: SQUALL_SLOTS_RUN_AS
              value: {{ $apart | quote }}
            {{- end }}
            {{- if eq $tls "none" }}
            - name: SQUALL_INSECURE
              value: "true"
            {{- range list "CA" "CERT" "KEY" }}
            - name: SQUALL_TLS_{{ . }}
              value: ""
            {{- end }}
            {{- else }}
            - name: SQUALL_TLS_CERT
              value: "/etc/squall/tls/$(POD_NAME).crt"
            - name: SQUALL_TLS_KEY
              value: "/etc/squall/tls/$(POD_NAME).key"
            {{- end }}
            {{- if $secrets }}
            - name: SQUALL_SECRETS_FOLDERS
              value: /etc/squall/secrets
            {{- end }}
            {{- if $awsRole }}
            - name: AWS_ROLE_ARN
              value: {{ quote $awsRole }}
            - name: AWS_WEB_IDENTITY_TOKEN_FILE
              value: /var/run/squall/aws/token
            # This replaces the image's list, so it repeats the variable of the `python` variant.
            - name: SQUALL_SLOTS_ENVIRONMENT
              value: AWS_ROLE_ARN,AWS_WEB_IDENTITY_TOKEN_FILE,AWS_REGION,SQUALL_PYTHON
            {{- end }}
            {{- with $values.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- with $values.envFrom }}
          envFrom: {{ toJson . }}
          {{- end }}
          ports:
            - { name: grpc, containerPort: {{ $grpc }} }
            - { name: http, containerPort: {{ add $grpc 1 }} }
            {{- if eq $role "master" }}
            - { name: postgres, containerPort: 7432 }
            {{- end }}
          livenessProbe:
            # The kernel would still accept a TCP probe for a frozen daemon.
            httpGet: { path: /healthz, port: http, scheme: {{ $scheme }} }
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            # A master is ready once it knows a leader, and a worker once it reaches a master. This does not block
            # bootstrap, because pods start in parallel and their names resolve before they are ready.
            httpGet: { path: /readyz, port: http, scheme: {{ $scheme }} }
            periodSeconds: 5
            timeoutSeconds: 3
            {{- if and (eq $role "worker") ($root.Values.ingest).ports }}
            # Otherwise a rollout would move sources to this pod before the proxies know its address.
            initialDelaySeconds: {{ add $root.Values.ingest.dnsCacheSeconds 5 }}
            {{- end }}
          resources: {{- toYaml $values.resources | nindent 12 }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/squall }
            - { name: config, mountPath: "/etc/squall/{{ $role }}.toml", subPath: "{{ $role }}.toml" }
            {{- if ne $tls "none" }}
            - { name: tls, mountPath: /etc/squall/tls, readOnly: true }
            {{- end }}
            {{- range $index, $secretName := $secrets }}
            - { name: secret-{{ $index }}, mountPath: "/etc/squall/secrets/{{ $secretName }}", readOnly: true }
            {{- end }}
            {{- if $awsRole }}
            - { name: aws-shared, mountPath: /var/run/squall/aws, readOnly: true }
            {{- end }}
            {{- with $values.volumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
        {{- if $awsRole }}
        # Only the pod's group can read a projected token. Slots must stay out of that group, which can read the keys.
        - name: aws-token
          image: "{{ $root.Values.image.repository }}:{{ $root.Values.image.tag }}"
          imagePullPolicy: {{ $root.Values.image.pullPolicy }}
          command: [sh, -c, {{ $root.Files.Get "files/share-token.sh" | replace "$" "$$" | toJson }}, share-token]
          args: [/var/run/squall/projected/token, /var/run/squall/aws/token, "60"]
          securityContext:
            runAsNonRoot: true
            runAsUser: 10001
            allowPrivilegeEscalation: false
            capabilities:
              drop: ["ALL"]
          resources:
            requests: { cpu: 1m, memory: 8Mi }
          volumeMounts:
            - { name: aws-projected, mountPath: /var/run/squall/projected, readOnly: true }
            - { name: aws-shared, mountPath: /var/run/squall/aws }
        {{- end }}
      volumes:
        {{- if $awsRole }}
        - name: aws-projected
          projected:
            sources:
              - serviceAccountToken: { audience: sts.amazonaws.com, expirationSeconds: 86400, path: token }
        - name: aws-shared
          emptyDir: { medium: Memory, sizeLimit: 1Mi }
        {{- end }}
        - name: config
          configMap: { name: {{ $name }} }
        {{- if eq $tls "generated" }}
        - name: authority
          secret: { secretName: {{ $name }}-authority, defaultMode: 0440 }
        - name: tls
          emptyDir: { medium: Memory, sizeLimit: 1Mi }
        {{- else if $secret }}
        - name: tls
          secret:
            secretName: {{ $secret }}
            defaultMode: 0440
            {{- if not $ownSecret }}
            # The secret is shared, so mount only this role's files.
            items:
              - key: ca.crt
                path: ca.crt
              {{- range $pod := until (int (ternary $root.Values.workers.autoscaling.maxReplicas $values.replicas $autoscaled)) }}
              {{- range $extension := list "crt" "key" }}
              - key: {{ $name }}-{{ $role }}-{{ $pod }}.{{ $extension }}
                path: {{ $name }}-{{ $role }}-{{ $pod }}.{{ $extension }}
              {{- end }}
              {{- end }}
            {{- end }}
        {{- end }}
        {{- range $index, $secretName := $secrets }}
        # The slots' user is not in the pod's group.
        - name: secret-{{ $index }}
          secret: { secretName: {{ quote $secretName }}, defaultMode: 0444 }
        {{- end }}
        {{- with $values.volumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: ["ReadWriteOnce"]
        {{- if $values.storageClass }}
        storageClassName: {{ $values.storageClass }}
        {{- end }}
        resources: { requests: { storage: {{ $values.storage }} } }
{{- end }}
