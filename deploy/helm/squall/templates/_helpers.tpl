{{- define "squall.name" -}}{{ .Release.Name }}-squall{{- end -}}

{{- define "squall.masters" -}}
{{- $name := include "squall.name" . -}}
{{- range $i := until (int .Values.masters.replicas) -}}
{{- if $i }},{{ end }}{{ $name }}-master-{{ $i }}.{{ $name }}-master:7400
{{- end -}}
{{- end -}}

{{- /* The DNS names of the masters' Service and of this pod, and the names from the values. */ -}}
{{- define "squall.dashboardHosts" -}}
{{- $service := printf "%s-master" (include "squall.name" .) -}}
{{- $hosts := .Values.masters.dashboardHosts | default (list) -}}
{{- $namespace := .Release.Namespace -}}
{{- range $host := list $service (printf "$(POD_NAME).%s" $service) -}}
{{- $long := printf "%s.%s" $host $namespace -}}
{{- $hosts = concat $hosts (list $host $long (printf "%s.svc" $long) (printf "%s.svc.cluster.local" $long)) -}}
{{- end -}}
{{- join "," $hosts -}}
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
