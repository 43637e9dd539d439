# shellcheck shell=bash
# Functions that the deployment tests share. They keep their files in the current folder.

step() { echo "[${SECONDS}s] $*"; }

fail() {
    echo "failed: $*" >&2
    exit 1
}

# Starts a server in the background.
start() { "$@" >"$1.log" 2>&1 & }

# Repeats a command until it succeeds. The limit allows for an emulated machine.
eventually() {
    local deadline=$((SECONDS + 600))
    until "$@" >attempt.log 2>&1; do
        [ $SECONDS -lt $deadline ] || fail "$*: $(tail -n 40 attempt.log)"
        sleep 2
    done
}

# Succeeds if the cluster is green, with three masters and this many workers.
is_green() {
    local status
    status=$(squall status --check 2>&1) && grep -q 'masters *3 of 3' <<<"$status" &&
        grep -q "workers *$1 of $1" <<<"$status" && return
    echo "$status"
    return 1
}

# Starts etcd, the API server and these controllers on loopback, and points kubectl and Helm at them.
start_control_plane() {
    local token
    token=$(openssl rand -hex 16)
    echo "$token,admin,admin,system:masters" >tokens.csv
    openssl genrsa -out sa.key 2048 2>/dev/null

    export HOME=$PWD KUBECONFIG=$PWD/config
    cat >config <<END
apiVersion: v1
kind: Config
clusters: [{ name: t, cluster: { server: "https://127.0.0.1:22243", certificate-authority: "$PWD/api/apiserver.crt" } }]
users: [{ name: t, user: { token: "$token" } }]
contexts: [{ name: t, context: { cluster: t, user: t } }]
current-context: t
END

    start etcd --data-dir etcd --listen-peer-urls http://127.0.0.1:22280 \
        --listen-client-urls http://127.0.0.1:22279 --advertise-client-urls http://127.0.0.1:22279
    start kube-apiserver --etcd-servers=http://127.0.0.1:22279 --secure-port=22243 \
        --bind-address=127.0.0.1 --advertise-address=127.0.0.1 --endpoint-reconciler-type=none \
        --cert-dir=api --token-auth-file=tokens.csv --authorization-mode=RBAC \
        --service-cluster-ip-range=10.0.0.0/24 --service-account-issuer=test \
        --service-account-key-file=sa.key --service-account-signing-key-file=sa.key \
        --kubelet-preferred-address-types=InternalIP
    eventually kubectl get --raw /readyz
    start kube-controller-manager --kubeconfig=config --secure-port=0 --leader-elect=false --controllers="$1"
}
