{{- if eq (include "squall.tlsMode" .) "generated" }}
{{- $name := printf "%s-authority" (include "squall.name" .) }}
{{- $data := (lookup "v1" "Secret" .Release.Namespace $name).data }}
{{- if not $data }}
{{- $ca := genCA "Squall cluster authority" 3651 }}
{{- $data = dict "ca.crt" (b64enc $ca.Cert) "ca.key" (b64enc $ca.Key) }}
{{- end }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: {{- include "squall.labels" . | nindent 4 }}
  annotations:
    # The volumes outlive the release, and so should the CA that its clients trust.
    helm.sh/resource-policy: keep
# `helm template` makes a new CA each time. If that replaced this one, a restarted pod could not reach the others.
immutable: true
data:
  ca.crt: {{ get $data "ca.crt" }}
  ca.key: {{ get $data "ca.key" }}
{{- end }}
