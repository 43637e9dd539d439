#!/bin/bash
# Usage: admission.sh FOLDER_WITH_KUBERNETES_PROGRAMS
# Installs and upgrades the chart on a real Kubernetes API server, in a network namespace with only loopback. Needs root.
# These checks need no running pod, so they stay outside the slow virtual machine.
set -euo pipefail
if [ "${2:-}" != isolated ]; then exec unshare --net "$0" "$1" isolated; fi
PATH=$(realpath "$1"):$PATH
source "$(dirname "$0")/lib.sh"
dir=$(mktemp -d)
cp -r "$(dirname "$0")/../helm/squall" "$dir/chart"
cd "$dir"
trap 'jobs -p | xargs -r kill -KILL; wait 2>/dev/null; rm -rf "$dir"' EXIT

has_pods() { [ "$(kubectl --namespace "$1" get pods --output name | wc -l)" = "$2" ]; }
of_set() { kubectl --namespace baseline get statefulset "t-squall-$1" --output "jsonpath={$2}"; }
deploy() { helm upgrade --install t ./chart --reuse-values --namespace "$@" >helm.log 2>&1; }
# Checks that a deployment is refused with this advice.
refused() {
    if deploy "${@:2}"; then fail "accepted: ${*:2}"; fi
    grep -qF -- "$1" helm.log || fail "no advice: $(cat helm.log)"
}

ip link set lo up
start_control_plane statefulset,deployment,replicaset,serviceaccount,disruption,garbagecollector
for level in baseline restricted; do
    kubectl create namespace $level
    kubectl label namespace $level pod-security.kubernetes.io/enforce=$level
done

echo "installing under both Pod Security levels"
deploy baseline || fail "$(cat helm.log)"
eventually has_pods baseline 6
refused workers.slotsRunAs restricted
deploy restricted --set workers.slotsRunAs= --set ingest.ports.readings=8080 || fail "$(cat helm.log)"
eventually has_pods restricted 8

echo "changing the workers' configuration and number"
authority() { kubectl --namespace baseline get secret t-squall-authority --output 'jsonpath={.data}'; }
ca=$(authority)
masters=$(of_set master .spec.template.metadata.annotations) workers=$(of_set worker .spec.template.metadata.annotations)
echo 'level = "debug"' >>chart/files/worker.toml
deploy baseline --set workers.replicas=4 --set workers.storage=20480Mi || fail "$(cat helm.log)"
eventually has_pods baseline 7
[ "$(of_set worker .spec.template.metadata.annotations)" != "$workers" ] || fail "the workers would not restart"
[ "$(of_set master .spec.template.metadata.annotations)" = "$masters" ] || fail "the masters would restart"
[ "$(authority)" = "$ca" ] || fail "the CA was replaced"

echo "changing the workers' storage"
refused --cascade=orphan baseline --set workers.storage=30Gi
kubectl delete statefulset t-squall-worker --namespace baseline --cascade=orphan
has_pods baseline 7 || fail "the pods were deleted"
deploy baseline --set workers.storage=30Gi || fail "$(cat helm.log)"
[ "$(of_set worker '.spec.volumeClaimTemplates[0].spec.resources.requests.storage')" = 30Gi ] || fail "not resized"

echo "changing the number of masters"
refused 'squall masters remove' baseline --set masters.replicas=1
refused 'squall masters add' baseline --set masters.replicas=5
deploy baseline --set masters.replicas=5,masters.confirmReplicas=5 || fail "$(cat helm.log)"
eventually has_pods baseline 9
refused 'squall masters remove' baseline --set masters.replicas=3

echo "turning TLS off, and on with other certificates"
refused 'kubectl delete statefulset' baseline --set insecure=true
refused 'kubectl delete statefulset' baseline --set tls.secretName=all
kubectl delete statefulset t-squall-{master,worker} --namespace baseline
deploy baseline --set insecure=true || fail "$(cat helm.log)"
refused 'set insecure=true' baseline --set insecure=false
kubectl delete statefulset t-squall-{master,worker} --namespace baseline
deploy baseline --set insecure=false,tls.secretName=all || fail "$(cat helm.log)"
refused 'kubectl delete statefulset' baseline --set tls.secretName=

echo "passing a number as the image's tag"
refused quotes baseline --set-json image.tag=20270101

echo "turning the autoscaler on"
deploy baseline --set workers.autoscaling.enabled=true || fail "$(cat helm.log)"
kubectl --namespace baseline get horizontalpodautoscaler t-squall-worker
[ "$(of_set worker .spec.replicas)" = 4 ] || fail "the number of workers was reset"
kubectl --namespace baseline scale statefulset t-squall-worker --replicas=5
deploy baseline --set workers.slots=8 || fail "$(cat helm.log)"
[ "$(of_set worker .spec.replicas)" = 5 ] || fail "an upgrade overruled the autoscaler"
echo "Kubernetes accepts the chart"
