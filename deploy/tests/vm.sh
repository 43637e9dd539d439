#!/bin/bash
# Usage: vm.sh SQUALL_BINARY FOLDER_WITH_KUBERNETES_PROGRAMS CACHE_FOLDER [TEST...]
# Runs tests from guest/ in a QEMU virtual machine: by default `compose` and `pods`. Needs root, x86-64 and
# a Debian mirror, but no image registry or KVM. The guest has no network card. Its logs stay in CACHE_FOLDER/share.
set -euo pipefail
binary=$(realpath "$1")
kubernetes=$(realpath "$2")
cache=$(realpath -m "$3")
shift 3
tests=${*:-compose pods}
deploy=$(realpath "$(dirname "$0")/..")

packages=linux-image-amd64,initramfs-tools,systemd-sysv,dbus,udev,kmod,iproute2,iptables,procps,curl,openssl,jq
packages+=,docker.io,docker-cli,docker-compose,docker-buildx,containernetworking-plugins,haproxy
root=$cache/root-$(sha256sum <<<"$packages" | cut -c1-8)

make_root() {
    rm -rf --one-file-system "$root.part"
    # A mount namespace keeps an interrupted debootstrap from leaving mounts behind.
    unshare --mount debootstrap --variant=minbase --include="$packages" trixie "$root.part" >debootstrap.log
    rm -f "$root.part"/var/cache/apt/archives/*.deb
    mv "$root.part" "$root"
}

make_disk() {
    mkdir -p "$root/share"
    echo 'share /share 9p trans=virtio,msize=1048576 0 0' >"$root/etc/fstab"
    echo guest >"$root/etc/hostname"
    echo '127.0.0.1 localhost guest' >"$root/etc/hosts"
    : >"$root/etc/resolv.conf"
    for unit in timers.target haproxy.service; do ln -sf /dev/null "$root/etc/systemd/system/$unit"; done
    cat >"$root/etc/systemd/system/tests.service" <<'END'
[Unit]
RequiresMountsFor=/share
After=docker.service
SuccessAction=poweroff-force
FailureAction=poweroff-force

[Service]
ExecStart=/bin/bash -c 'exec /share/deploy/tests/guest/main.sh >>/share/output 2>&1'
TasksMax=infinity
END
    ln -sf ../tests.service "$root/etc/systemd/system/multi-user.target.wants"

    install "$kubernetes"/{etcd,coredns,helm,kubectl,kubelet,kube-{apiserver,controller-manager,scheduler,proxy}} \
        "$root/usr/local/bin"
    install "$binary" "$root/usr/local/bin/squall"
    mke2fs -q -t ext4 -d "$root" disk.img 20G
}

mkdir -p "$cache"
cd "$cache"
rm -rf share disk.img
mkdir share
cp -r "$deploy" share/deploy
echo "$tests" >share/tests
: >share/output

trap 'jobs -p | xargs -r kill; wait; rm -f disk.img' EXIT
[ -d "$root" ] || make_root
"$deploy/tests/image.sh" "$binary" "$cache" share/images.tar
make_disk

# With -icount, a busy guest's clock advances by 1 ns for each instruction. On the host's clock, emulated TLS handshakes
# and heartbeats miss their deadlines, and the masters keep losing their leader.
timeout 4h qemu-system-x86_64 -accel tcg -icount shift=0 -cpu Nehalem -m 6G -nic none -display none -no-reboot \
    -serial file:share/console.log -pidfile qemu.pid -kernel "$root"/boot/vmlinuz-* -initrd "$root"/boot/initrd.img-* \
    -append 'root=/dev/vda rw console=ttyS0 mitigations=off panic=-1' \
    -drive file=disk.img,format=raw,if=virtio,cache=unsafe \
    -virtfs local,path=share,mount_tag=share,security_model=none &
qemu=$!
tail --follow --lines=+1 --pid=$qemu share/output
wait $qemu

if [ ! -f share/passed ]; then
    echo "the tests in the guest failed; see the logs in $cache/share" >&2
    exit 1
fi
