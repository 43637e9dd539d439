#!/bin/bash
# Usage: chart.sh FOLDER_WITH_KUBERNETES_PROGRAMS
# Installs and upgrades the chart on a real Kubernetes API server, in a network namespace with only loopback. Needs root.
# There is no kubelet, so pods are created but never run.
set -euo pipefail
if [ "${2:-}" != isolated ]; then exec unshare --net "$0" "$1" isolated; fi
PATH=$(realpath "$1"):$PATH
dir=$(mktemp -d) servers=()
cp -r "$(dirname "$0")/../helm/squall" "$dir/chart"
cd "$dir"
trap 'kill -KILL "${servers[@]}"; wait 2>/dev/null; rm -rf "$dir"' EXIT
export HOME=$dir KUBECONFIG=$dir/config

start() {
    "$@" >"$1.log" 2>&1 &
    servers+=($!)
}
fail() {
    echo "failed: $*" >&2
    exit 1
}
# Repeats a command until it succeeds.
eventually() {
    for _ in $(seq 240); do
        if "$@" >/dev/null 2>&1; then return; fi
        sleep 0.5
    done
    tail -n 5 ./*.log >&2
    fail "$*"
}
has_pods() { [ "$(kubectl --namespace "$1" get pods --output name | wc -l)" = "$2" ]; }
of_set() { kubectl --namespace baseline get statefulset "t-squall-$1" --output "jsonpath={$2}"; }
deploy() { helm upgrade --install t ./chart --reuse-values --namespace "$@" >helm.log 2>&1; }
# Checks that a deployment is refused with this advice.
refused() {
    if deploy "${@:2}"; then fail "accepted: ${*:2}"; fi
    grep -qF -- "$1" helm.log || fail "no advice: $(cat helm.log)"
}

ip link set lo up
openssl genrsa -out sa.key 2048 2>/dev/null
token=$(openssl rand -hex 16)
echo "$token,admin,admin,system:masters" >tokens.csv
start etcd --data-dir etcd --listen-peer-urls http://127.0.0.1:22280 \
    --listen-client-urls http://127.0.0.1:22279 --advertise-client-urls http://127.0.0.1:22279
start kube-apiserver --etcd-servers=http://127.0.0.1:22279 --secure-port=22243 \
    --bind-address=127.0.0.1 --advertise-address=127.0.0.1 --endpoint-reconciler-type=none \
    --cert-dir=certs --token-auth-file=tokens.csv --authorization-mode=RBAC \
    --service-cluster-ip-range=10.0.0.0/24 --service-account-issuer=test \
    --service-account-key-file=sa.key --service-account-signing-key-file=sa.key
{
    kubectl config set-cluster t --server=https://127.0.0.1:22243 --certificate-authority="$dir/certs/apiserver.crt"
    kubectl config set-credentials t --token="$token"
    kubectl config set-context t --cluster=t --user=t
    kubectl config use-context t
} >/dev/null
eventually kubectl get --raw /readyz
start kube-controller-manager --kubeconfig=config --secure-port=0 --leader-elect=false \
    --controllers=statefulset,serviceaccount,disruption,garbagecollector
for level in baseline restricted; do
    kubectl create namespace $level
    kubectl label namespace $level pod-security.kubernetes.io/enforce=$level
done

echo "installing under both Pod Security levels"
deploy baseline || fail "$(cat helm.log)"
eventually has_pods baseline 6
refused workers.slotsRunAs restricted
deploy restricted --set workers.slotsRunAs= || fail "$(cat helm.log)"
eventually has_pods restricted 6

echo "changing the workers' configuration and number"
masters=$(of_set master .spec.template.metadata.annotations) workers=$(of_set worker .spec.template.metadata.annotations)
echo 'level = "debug"' >>chart/files/worker.toml
deploy baseline --set workers.replicas=4 --set workers.storage=20480Mi || fail "$(cat helm.log)"
eventually has_pods baseline 7
[ "$(of_set worker .spec.template.metadata.annotations)" != "$workers" ] || fail "the workers would not restart"
[ "$(of_set master .spec.template.metadata.annotations)" = "$masters" ] || fail "the masters would restart"

echo "changing the workers' storage"
refused --cascade=orphan baseline --set workers.storage=30Gi
kubectl delete statefulset t-squall-worker --namespace baseline --cascade=orphan
has_pods baseline 7 || fail "the pods were deleted"
deploy baseline --set workers.storage=30Gi || fail "$(cat helm.log)"
[ "$(of_set worker '.spec.volumeClaimTemplates[0].spec.resources.requests.storage')" = 30Gi ] || fail "not resized"

echo "turning the autoscaler on"
deploy baseline --set workers.autoscaling.enabled=true || fail "$(cat helm.log)"
kubectl --namespace baseline get horizontalpodautoscaler t-squall-worker
[ "$(of_set worker .spec.replicas)" = 4 ] || fail "the number of workers was reset"
kubectl --namespace baseline scale statefulset t-squall-worker --replicas=5
deploy baseline --set workers.slots=8 || fail "$(cat helm.log)"
[ "$(of_set worker .spec.replicas)" = 5 ] || fail "an upgrade overruled the autoscaler"
echo "Kubernetes accepts the chart"
