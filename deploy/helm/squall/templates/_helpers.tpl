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

{{- /* The name of the daemons' service account, or nothing. `--reuse-values` omits keys that an older chart lacked. */ -}}
{{- define "squall.serviceAccount" -}}
{{- with .Values.serviceAccount -}}
{{- if .name }}{{ .name }}{{ else if .create }}{{ include "squall.name" $ }}{{ end -}}
{{- end -}}
{{- end -}}

{{- /* The part of a pod's spec that all roles share. */ -}}
{{- define "squall.podSettings" -}}
# No pod calls the Kubernetes API, and slots run user code.
automountServiceAccountToken: false
# Kubernetes would set SQUALL_* variables for each Service whose name starts with "squall".
enableServiceLinks: false
{{- with .root.Values.imagePullSecrets }}
imagePullSecrets: {{ toJson . }}
{{- end }}
{{- with .values.nodeSelector }}
nodeSelector: {{ toJson . }}
{{- end }}
{{- with .values.tolerations }}
tolerations: {{ toJson . }}
{{- end }}
affinity:
  podAntiAffinity:
    preferredDuringSchedulingIgnoredDuringExecution:
      - weight: 100
        podAffinityTerm:
          topologyKey: kubernetes.io/hostname
          labelSelector:
            matchLabels:
              {{- include "squall.labels" .root | nindent 14 }}
              app.kubernetes.io/component: {{ .role }}
{{- end -}}

{{- /* The source of the pods' certificates: "own" secrets, "generated" by the chart, or "none". */ -}}
{{- define "squall.tlsMode" -}}
{{- $tls := .Values.tls -}}
{{- $hasSecret := or $tls.masterSecretName $tls.workerSecretName $tls.secretName -}}
{{- if and $hasSecret .Values.insecure -}}
{{- fail "insecure=true turns TLS off: remove it, or the secrets under tls" -}}
{{- end -}}
{{- if $hasSecret }}own{{ else if .Values.insecure }}none{{ else }}generated{{ end -}}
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

{{- /* Fails if the namespace would refuse the worker pods. Kubernetes itself only warns when it accepts the StatefulSet. */ -}}
{{- define "squall.checkPodSecurity" -}}
{{- if and .Values.checkCluster .Values.workers.slotsRunAs -}}
{{- $namespace := lookup "v1" "Namespace" "" .Release.Namespace -}}
{{- if eq (dig "metadata" "labels" "pod-security.kubernetes.io/enforce" "" $namespace) "restricted" -}}
{{- fail (printf "namespace %s enforces the Pod Security level restricted, which refuses workers that run slots as another user: use the level baseline, or set workers.slotsRunAs=\"\", which lets topologies read their worker's key" .Release.Namespace) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- /* Fails if a role's values would change the volume claim template of its existing StatefulSet, which is immutable. */ -}}
{{- define "squall.checkStorage" -}}
{{- range dig "spec" "volumeClaimTemplates" (list) .existing -}}
{{- $size := dig "spec" "resources" "requests" "storage" "" . -}}
{{- $class := dig "spec" "storageClassName" "" . -}}
{{- if or (ne (include "squall.bytes" $size) (include "squall.bytes" $.values.storage)) (ne $class ($.values.storageClass | default "")) -}}
{{- fail (printf "%ss.storage and %ss.storageClass cannot change in place, and are now %s and %q: resize the existing claims, run `kubectl delete statefulset %s --namespace %s --cascade=orphan`, which keeps the pods and their data, and upgrade again" $.role $.role $size $class $.existing.metadata.name $.existing.metadata.namespace) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- /* Fails if the number of masters changes unconfirmed. Kubernetes would add or delete pods without telling Raft. */ -}}
{{- define "squall.checkMasters" -}}
{{- $old := dig "spec" "replicas" 0 .existing | int -}}
{{- $new := int .values.replicas -}}
{{- if and $old (ne $old $new) (ne $new (int .values.confirmReplicas)) -}}
{{- $grow := "afterwards run `squall masters add HOST:PORT` for each new pod" -}}
{{- $shrink := "first run `squall masters remove POD` for each pod that will be deleted, or the masters can lose their quorum" -}}
{{- fail (printf "masters.replicas would change from %d to %d: set masters.confirmReplicas=%d, and %s" $old $new $new (ternary $grow $shrink (gt $new $old))) -}}
{{- end -}}
{{- end -}}

{{- /* Fails if TLS is turned on or off, or gets another CA. The first pod to restart could not reach the others, and would block the rollout. */ -}}
{{- define "squall.checkTlsChange" -}}
{{- $had := "none" -}}
{{- range dig "spec" "template" "spec" "volumes" (list) .existing -}}
{{- if eq .name "tls" -}}
{{- $had = ternary "own" "generated" (hasKey . "secret") -}}
{{- end -}}
{{- end -}}
{{- if and .existing (ne $had .mode) -}}
{{- $keep := ternary "set insecure=true to stay without TLS" "keep the values of tls and insecure" (eq $had "none") -}}
{{- fail (printf "TLS cannot be turned on or off, or get another CA, one pod at a time: %s; or run `kubectl delete statefulset %s-master %s-worker --namespace %s`, which stops the cluster and keeps its data, and upgrade again" $keep .name .name .existing.metadata.namespace) -}}
{{- end -}}
{{- end -}}

{{- /* Converts a quantity to bytes, because Kubernetes stores 1024Mi as 1Gi. */ -}}
{{- define "squall.bytes" -}}
{{- $units := dict "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 -}}
{{- $unit := regexFind "[A-Za-z]*$" (toString .) -}}
{{- mulf (trimSuffix $unit (toString .)) (get $units $unit | default 1) | int64 -}}
{{- end -}}

{{- /* Converts a CPU quantity, such as 2 or 500m, to percent of a core. */ -}}
{{- define "squall.cpuPercent" -}}
{{- $cpu := toString . -}}
{{- mulf (trimSuffix "m" $cpu) (ternary 0.1 100 (hasSuffix "m" $cpu)) | ceil | int -}}
{{- end -}}
