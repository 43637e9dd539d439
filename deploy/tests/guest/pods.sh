# shellcheck shell=bash
# Installs the chart with TLS, and sends rows to its Service while pods are deleted, frozen and upgraded.
source /share/deploy/tests/lib.sh || exit
source /share/deploy/tests/guest/rows.sh
source /share/deploy/tests/guest/kubernetes.sh

save_logs() {
    set +e
    kubectl describe pods >pods.log 2>&1
    squall --timeout 15s events >events.log 2>&1
    cp -r ./*.log /var/log/pods /share
}

# Usage: create_tls_secret ROLE REPLICAS
create_tls_secret() {
    local files=(--from-file=certs/ca.crt)
    for pod in $(seq -f "t-squall-$1-%g" 0 $(($2 - 1))); do
        squall certs issue "$1" --name "$pod" --host "$pod.t-squall-$1" --host 127.0.0.1 --dir certs
        files+=(--from-file="certs/$pod".{crt,key})
    done
    kubectl create secret generic "$1-tls" "${files[@]}"
}

deploy() {
    helm upgrade --install t /share/deploy/helm/squall --values /share/deploy/tests/guest/values.yaml "$@"
    for workload in statefulset/t-squall-{master,worker} deployment/t-squall-ingest; do
        kubectl rollout status "$workload" --timeout=15m
    done
    eventually is_green 2
}

daemon_ids() {
    kubectl get pods --selector app.kubernetes.io/component!=ingest --no-headers --output custom-columns=:.metadata.uid
}

# Stops all processes in a pod's container.
freeze() {
    local container
    container=$(kubectl get pod "$1" --output 'jsonpath={.status.containerStatuses[0].containerID}')
    ctr --namespace k8s.io tasks kill --all --signal SIGSTOP "${container#*//}"
}

# The sources take turns, and each reads its token from another kind of secret.
sources=(stored mounted variable)
send_to_service() {
    local turn=$(($1 % 3))
    send "$1" "t-squall-ingest:808$turn" --header "Authorization: Bearer token-${sources[turn]}"
}

# Sends batches until the file `stop` appears, and lists the accepted ones in `sent`.
keep_sending() {
    local batch=1
    while [ ! -f ../stop ]; do
        eventually send_to_service $batch
        echo $((batch++)) >>../sent
    done
}

await_each_source() { eventually grep -x $(($(wc -l <sent) + 4)) sent; }
has_left() { worker_of stored | grep -vx "$1"; }

trap save_logs EXIT
step "starting Kubernetes"
start_kubernetes
ln -sfn "$PWD/out" /out

step "installing the chart"
{
    create_volumes 5
    squall certs init --dir certs
    squall certs issue user --name operator --role admin --dir certs
    create_tls_secret master 3
    create_tls_secret worker 2
    kubectl create secret generic tokens --from-literal=mounted=token-mounted --from-literal=variable=token-variable
    kubectl create service clusterip squall-dashboard --tcp=7401
} >setup.log
SQUALL_CONNECT=$(seq -s, -f 't-squall-master-%g.t-squall-master:7400' 0 2)
export SQUALL_CONNECT SQUALL_CA=certs/ca.crt SQUALL_CERT=certs/operator.crt SQUALL_KEY=certs/operator.key SQUALL_TIMEOUT=2m
deploy >install.log
kubectl exec t-squall-master-0 -- sh -c '! printenv SQUALL_DASHBOARD_PORT' || fail "the pod has service variables"
start kubectl port-forward service/t-squall-master 7400
eventually squall --connect 127.0.0.1:7400 workers

step "applying a pipeline"
write_pipeline <<'END'
[spout.stored]
type = "http"
listen = "0.0.0.0:8080"
token = { secret = "token" }
fields = { id = "int" }

[spout.mounted]
type = "http"
listen = "0.0.0.0:8081"
token = { file = "/etc/squall/secrets/tokens/mounted" }
fields = { id = "int" }

[spout.variable]
type = "http"
listen = "0.0.0.0:8082"
token = { env = "SQUALL_SECRET_TOKEN" }
fields = { id = "int" }

[bolt.rows]
sql = "SELECT id FROM stored UNION ALL SELECT id FROM mounted UNION ALL SELECT id FROM variable"
END
squall secrets set token --for rows <<<token-stored
squall apply rows.toml
: >sent
(mkdir sender && cd sender && keep_sending) &
sender=$!
await_each_source

eventually worker_of stored
victim=$(cat attempt.log)
step "deleting $victim"
kubectl delete pod "$victim"
eventually has_left "$victim"
await_each_source
eventually is_green 2

eventually worker_of stored
victim=$(cat attempt.log)
step "freezing $victim"
freeze "$victim"
eventually has_left "$victim"
# The liveness probe must replace the container, which also ends a request that waits for it.
eventually is_green 2
await_each_source
kubectl logs deployment/t-squall-ingest >ingest.log
grep -q 'is DOWN.* timeout.*step [2-4]' ingest.log || fail "the proxy did not notice the frozen worker"

step "upgrading the release"
daemon_ids >before
ctr --namespace k8s.io images tag --force localhost/squall:latest localhost/squall:next >/dev/null
deploy --set image.tag=next >upgrade.log
daemon_ids >after
[ "$(sort -u before after | wc -l)" = 10 ] || fail "the upgrade did not replace all five pods"
await_each_source

touch stop
wait $sender
last=$(($(wc -l <sent) + 1))
# Only the restored state can recognize the first batch as a repeat.
eventually send_to_service 1
eventually send_to_service $last
eventually has_batches $last
eventually squall logs rows
step "each of $(wc -l <out/rows.jsonl) rows was written once"
