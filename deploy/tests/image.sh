#!/bin/bash
# Usage: image.sh SQUALL_BINARY CACHE_FOLDER
# Builds both variants of the image with podman, around an existing binary. Needs root, but no image registry: the base
# comes from debootstrap, and is kept in the cache folder. Commands run in the images through chroot, not in a container.
set -euo pipefail
binary=$(realpath "$1") base=$(realpath -m "$2")/debian-bookworm.tar
cd "$(dirname "$0")/../.."
dir=$(mktemp -d)
trap 'rm -rf --one-file-system "$dir"' EXIT

if [ ! -f "$base" ]; then
    debootstrap --variant=minbase --include=tini,procps,ca-certificates,python3,python3-venv bookworm "$dir/base" >/dev/null
    # The base has all packages and no sources, so the Dockerfile's apt-get steps need no network.
    : >"$dir/base/etc/apt/sources.list"
    rm -f "$dir"/base/var/cache/apt/archives/*.deb
    mkdir -p "$(dirname "$base")"
    tar -C "$dir/base" -cf "$base.part" . && mv "$base.part" "$base"
fi

pm() {
    unshare --net --mount podman --root "$dir/store" --runroot "$dir/run" --tmpdir "$dir/tmp" \
        --cgroup-manager cgroupfs --events-backend none --runtime crun "$@"
}
build() { pm build --quiet --layers --pull-never --isolation chroot --ulimit nofile=1024:1024 --ulimit nproc=4096:4096 "$@"; }

pm import --quiet "$base" localhost/base
install -D --strip "$binary" "$dir/stage/src/target/dist/squall"
install -D deploy/docker/keep.sh "$dir/context/deploy/docker/keep.sh"
from_binary=(--build-arg BASE=localhost/base --build-context build="$dir/stage" -f "$PWD/deploy/docker/Dockerfile")
build "${from_binary[@]}" -t localhost/squall "$dir/context"
build "${from_binary[@]}" --target python -t localhost/squall:python "$dir/context"

cat >"$dir/context/Check" <<'END'
FROM localhost/squall AS plain
RUN test "$(id -un)" = squall && test -z "${SQUALL_PYTHON:-}" && keep squall --version
FROM localhost/squall:python AS python
RUN test "$(id -un)" = squall && "$SQUALL_PYTHON" -m pip --version && squall config show-worker --effective | grep SQUALL_PYTHON
END
for target in plain python; do
    build -f "$dir/context/Check" --target "$target" "$dir/context"
done
echo "both variants were built, and their programs start"
