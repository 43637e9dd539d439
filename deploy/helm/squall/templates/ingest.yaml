{{- /*
A Service cannot select a source's worker by itself: readiness applies to a whole pod, and changing a label would need
API credentials in a pod that runs user code. A proxy finds that worker by connecting to the port.
*/ -}}
{{- if (.Values.ingest).ports }}
{{- $values := .Values.ingest }}
{{- $name := printf "%s-ingest" (include "squall.name" .) }}
{{- $image := required "ingest.image is not set: upgrade with --reset-then-reuse-values instead of --reuse-values" $values.image }}
{{- $ports := list }}
{{- range $source, $port := $values.ports }}
{{- if not (regexMatch "^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$" $source) }}
{{- fail (printf "ingest.ports has the invalid name %q: use lower-case letters, digits and hyphens" $source) }}
{{- end }}
{{- if or (lt (int $port) 1024) (gt (int $port) 65535) (has (int $port) (concat $ports (list 7500 7501))) }}
{{- fail (printf "ingest.ports.%s cannot be %v: give each source its own port from 1024 to 65535, other than the worker's 7500 and 7501" $source $port) }}
{{- end }}
{{- $ports = append $ports (int $port) }}
{{- end }}
{{- $config := tpl (.Files.Get "files/haproxy.cfg") . }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- include "squall.labels" . | nindent 4 }}
  {{- with $values.serviceAnnotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  type: {{ $values.serviceType }}
  selector:
    {{- include "squall.labels" . | nindent 4 }}
    app.kubernetes.io/component: ingest
  ports:
    {{- range $source, $port := $values.ports }}
    - name: {{ quote $source }}
      port: {{ $port }}
    {{- end }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "squall.labels" . | nindent 4 }}
data:
  # HAProxy refuses a file without a final line ending, which Helm would trim from a block.
  haproxy.cfg: {{ quote $config }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels: {{- include "squall.labels" . | nindent 4 }}
spec:
  replicas: {{ $values.replicas }}
  selector:
    matchLabels:
      {{- include "squall.labels" . | nindent 6 }}
      app.kubernetes.io/component: ingest
  template:
    metadata:
      labels:
        {{- include "squall.labels" . | nindent 8 }}
        app.kubernetes.io/component: ingest
      annotations:
        checksum/config: {{ sha256sum $config }}
    spec:
      {{- include "squall.podSettings" (dict "root" . "role" "ingest" "values" $values) | nindent 6 }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: haproxy
          image: {{ quote $image }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: ["haproxy", "-W", "-db", "-f", "/etc/ingest/haproxy.cfg"]
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: ["ALL"] }
          readinessProbe:
            tcpSocket: { port: {{ first $ports }} }
            periodSeconds: 5
            timeoutSeconds: 3
          resources: {{- toYaml $values.resources | nindent 12 }}
          volumeMounts:
            - { name: config, mountPath: /etc/ingest }
      volumes:
        - name: config
          configMap: { name: {{ $name }} }
{{- end }}
