# shellcheck shell=bash
# The tests' workload: batches of 100 numbered rows arrive over HTTP, and are written once each to out/rows.jsonl.
install -d -m 0777 out

# Writes rows.toml. Standard input defines the component `rows`.
write_pipeline() {
    cat >rows.toml <<END
name = "rows"

$(cat)

[bolt.unique]
type = "dedupe"
input = "rows"
key = ["id"]
within = "24h"

[sink.out]
type = "file"
input = "unique"
path = "/out/rows.jsonl"
shared = true

[checkpoints]
interval = "2s"
END
}

# Usage: send BATCH ADDRESS [CURL_OPTION...]
# A request that hangs uses up the time limit of `eventually`, and so fails the test.
send() {
    seq -f '{"id":%.0f}' $(($1 * 100 - 99)) $(($1 * 100)) |
        curl --silent --show-error --fail --connect-timeout 10 --max-time 600 --data-binary @- "http://$2" "${@:3}"
}

# Succeeds if the output has exactly the rows of this many batches.
has_batches() { diff <(jq .id out/rows.jsonl | sort -n) <(seq $(($1 * 100))); }

# Prints the name of the worker on which this source listens.
worker_of() { squall describe rows | grep -oP "^$1 +http://\K[^.:]+"; }
