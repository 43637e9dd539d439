#!/bin/bash
# Usage: image.sh SQUALL_BINARY CACHE_FOLDER ARCHIVE
# Builds all variants of the image with podman, around an existing binary, and saves the default one as ARCHIVE. Needs
# root and a Debian mirror, but no image registry: the base comes from debootstrap, and is kept in the cache folder.
set -euo pipefail
binary=$(realpath "$1")
base=$(realpath "$2")/bookworm-minbase.tar
archive=$(realpath "$3")
dir=$(mktemp -d)
trap 'rm -rf --one-file-system "$dir"' EXIT
cd "$(dirname "$0")/../.."

if [ ! -f "$base" ]; then
    unshare --mount debootstrap --variant=minbase bookworm "$dir/base" >/dev/null
    rm -f "$dir"/base/var/cache/apt/archives/*.deb
    tar -C "$dir/base" -cf "$base.part" .
    mv "$base.part" "$base"
fi

pm() {
    unshare --mount podman --root "$dir/store" --runroot "$dir/run" --tmpdir "$dir/tmp" \
        --cgroup-manager cgroupfs --events-backend none --runtime crun "$@"
}
build() {
    pm build --quiet --layers --pull-never --isolation chroot --ulimit nofile=1024:1024 --ulimit nproc=4096:4096 \
        "$@" "$dir/context"
}

pm import --quiet "$base" localhost/base
install -D "$binary" "$dir/stage/src/target/dist/squall"
install -D deploy/docker/keep.sh "$dir/context/deploy/docker/keep.sh"
from_binary=(--build-arg BASE=localhost/base --build-context build="$dir/stage" -f "$PWD/deploy/docker/Dockerfile")
build "${from_binary[@]}" -t localhost/squall
pm save --quiet --output "$archive" localhost/squall

# These variants are checked through chroot, because loading them into an emulated machine takes minutes.
cat >"$dir/context/Check" <<'END'
FROM localhost/squall:python AS python
RUN test "$(id -un)" = squall && "$SQUALL_PYTHON" -m pip --version && squall config show-worker --effective | grep SQUALL_PYTHON
FROM localhost/squall:java AS java
RUN test "$(id -un)" = squall && test -z "${SQUALL_PYTHON:-}" && keep squall --version && cd /tmp \
    && echo 'class A { public static void main(String[] a) { System.out.println(Runtime.version().feature()); } }' >A.java \
    && javac A.java && test "$(java A)" = 17
END
for variant in python java; do
    build "${from_binary[@]}" --target $variant -t localhost/squall:$variant
    build -f "$dir/context/Check" --target $variant
done
echo "all variants of the image were built"
