# shellcheck shell=bash
# Makes the guest a Kubernetes cluster of one node.
node=10.1.0.1

# Usage: image_of NAME PROGRAM [DOCKER_IMPORT_OPTION...]
# Makes an image from one of the guest's programs and its libraries.
image_of() {
    { echo "$2" && ldd "$2" | grep -o '/[^ ]*'; } | cut -c2- | tar -C / -ch --files-from - |
        docker import --change 'ENV PATH=/usr/sbin' "${@:3}" - "$1"
    docker save "$1" | ctr --namespace k8s.io images import -
}

start_runtime() {
    image_of localhost/pause:latest /usr/bin/sleep --change 'CMD ["/usr/bin/sleep", "infinity"]'
    image_of localhost/haproxy:latest /usr/sbin/haproxy
    ctr --namespace k8s.io images import /share/images.tar

    cat >/etc/containerd/config.toml <<'END'
version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/pause:latest"
disable_apparmor = true
cni.bin_dir = "/usr/lib/cni"
END
    mkdir -p /etc/cni/net.d
    cat >/etc/cni/net.d/pods.conflist <<'END'
{"cniVersion": "1.0.0", "name": "pods", "plugins": [
  {"type": "bridge", "isDefaultGateway": true, "ipam": {"type": "host-local", "subnet": "10.2.0.0/24"}}
]}
END
    systemctl restart containerd
}

start_kubernetes() {
    ip link add node type dummy
    ip address add $node/24 dev node
    ip link set node up
    # A Service's address needs a route, although kube-proxy rewrites it.
    ip route add default dev node
    # Docker sets this policy to DROP.
    iptables --policy FORWARD ACCEPT

    start_runtime >runtime.log
    start_control_plane \
        statefulset,deployment,replicaset,serviceaccount,endpointslice,persistentvolume-binder,nodelifecycle
    start kube-scheduler --kubeconfig=config --secure-port=0 --leader-elect=false
    # The taint keeps out any pod that lacks the toleration from the values.
    start kubelet --kubeconfig=config --node-ip=$node --cluster-dns=$node --cluster-domain=cluster.local \
        --resolv-conf= --housekeeping-interval=1m --node-labels=pool=squall --register-with-taints=pool=squall:NoSchedule
    start kube-proxy --kubeconfig=config --bind-address=$node

    cat >Corefile <<END
cluster.local {
    bind $node
    kubernetes {
        kubeconfig $KUBECONFIG t
    }
}
END
    start coredns
    printf 'nameserver %s\nsearch default.svc.cluster.local\noptions ndots:5\n' $node >/etc/resolv.conf
    eventually kubectl wait --for=condition=Ready node/guest
}

# Creates this many persistent volumes.
create_volumes() {
    for number in $(seq "$1"); do
        mkdir "volume-$number"
        cat <<END
---
apiVersion: v1
kind: PersistentVolume
metadata: { name: volume-$number }
spec:
  capacity: { storage: 20Gi }
  accessModes: [ReadWriteOnce]
  local: { path: "$PWD/volume-$number" }
  nodeAffinity: { required: { nodeSelectorTerms: [{ matchExpressions: [{ key: pool, operator: Exists }] }] } }
END
    done | kubectl create --validate=false --filename -
}
