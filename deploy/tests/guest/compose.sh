# shellcheck shell=bash
# Starts the Compose file, and kills the container that runs a pipeline.
source /share/deploy/tests/lib.sh || exit
source /share/deploy/tests/guest/rows.sh

docker load --quiet --input /share/images.tar
cp -r /share/deploy .
# The guest cannot compile Squall, so Compose builds from the finished image.
echo 'FROM localhost/squall' >deploy/docker/Dockerfile
cat >output.yaml <<END
services:
  worker-1: &output { volumes: ["$PWD/out:/out"] }
  worker-2: *output
  worker-3: *output
END
export COMPOSE_FILE=deploy/docker/compose.yaml:output.yaml COMPOSE_PROJECT_NAME=test SQUALL_TIMEOUT=2m
trap 'docker compose logs >/share/compose.log; docker compose --progress quiet down --volumes --timeout 0' EXIT

address_of() { docker inspect --format '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}' "test-$1-1"; }
send_to_source() { send "$1" "$(address_of "$(worker_of rows)"):8080"; }

step "starting six containers"
docker compose --progress plain up --build --detach >up.log 2>&1 || fail "$(cat up.log)"
builders=$(grep 'exporting to image' up.log | grep -o '\[.*\]' | sort -u)
[ "$builders" = '[master-1]' ] || fail "the image was not built once: $(cat up.log)"
docker compose exec -T master-1 cat /etc/squall/tls/ca.crt >ca.crt
SQUALL_TOKEN=$(docker compose exec -T master-1 cat /var/lib/squall/admin.token)
export SQUALL_CA=$PWD/ca.crt SQUALL_TOKEN
eventually is_green 3
eventually docker compose exec -T master-1 squall status --check
eventually curl --fail --cacert ca.crt https://127.0.0.1:7401/readyz

step "applying a pipeline"
write_pipeline <<'END'
[spout.rows]
type = "http"
listen = "0.0.0.0:8080"
allow_anonymous = true
fields = { id = "int" }
END
squall apply rows.toml
eventually send_to_source 1

victim=$(worker_of rows)
step "killing $victim"
docker compose kill "$victim"
eventually send_to_source 2
docker compose start "$victim"
eventually is_green 3

# Only the restored state can recognize the first batch as a repeat.
eventually send_to_source 1
eventually send_to_source 3
eventually has_batches 3
step "each of $(wc -l <out/rows.jsonl) rows was written once"
