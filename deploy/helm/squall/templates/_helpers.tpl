{{- define "squall.name" -}}{{ .Release.Name }}-squall{{- end -}}

{{- define "squall.masters" -}}
{{- $name := include "squall.name" . -}}
{{- range $i := until (int .Values.masters.replicas) -}}
{{- if $i }},{{ end }}{{ $name }}-master-{{ $i }}.{{ $name }}-master:7400
{{- end -}}
{{- end -}}

{{- define "squall.labels" -}}
app.kubernetes.io/name: squall
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end -}}

{{- /* Fails unless the TLS values give both roles a secret, or neither, without sharing keys. */ -}}
{{- define "squall.checkTls" -}}
{{- $master := .masterSecretName | default .secretName -}}
{{- $worker := .workerSecretName | default .secretName -}}
{{- if ne (empty $master) (empty $worker) -}}
{{- fail "with TLS, both roles need a secret: set tls.masterSecretName and tls.workerSecretName" -}}
{{- end -}}
{{- if and (or .masterSecretName .workerSecretName) (eq $master $worker) -}}
{{- fail "a role's own secret must not contain the other role's keys: for one shared secret, set only tls.secretName" -}}
{{- end -}}
{{- end -}}
