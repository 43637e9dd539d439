#!/bin/sh
# Runs the example cluster locally on 127.0.0.11 to 127.0.0.16, with data and logs in ./three-by-three (or $1). Ctrl-C
# stops the workers and their slots, then the masters.
set -eu
dir=${1:-three-by-three}
mkdir -p "$dir"
dir=$(cd "$dir" && pwd)
squall=${SQUALL:-squall}
net=${NET:-127.0.0}
certs=$dir/certs
masters=$net.11:7400,$net.12:7400,$net.13:7400

if [ ! -e "$certs" ]; then
    "$squall" certs init --dir "$certs"
    for i in 1 2 3; do
        "$squall" certs issue master --name "master-$i" --host "$net.1$i" --dir "$certs"
        "$squall" certs issue worker --name "worker-$i" --host "$net.1$((i + 3))" --dir "$certs"
    done
    "$squall" certs issue user --name operator --role admin --dir "$certs"
fi >/dev/null

# Starts a daemon and prints its command line. Arguments: role, number, address, extra flags.
start() {
    kind=$1 name=$1-$2 address=$3
    shift 3
    set -- "$squall" "$kind" --name "$name" --listen "$address" --http-listen= --masters "$masters" --data-dir "$dir/$name" \
        --tls-ca "$certs/ca.crt" --tls-cert "$certs/$name.crt" --tls-key "$certs/$name.key" "$@"
    "$@" >>"$dir/$name.log" 2>&1 &
    echo "$name is process $!: $*" >&2
}

# The user may already have killed some daemons to test failover.
trap 'set +e; kill $workers 2>/dev/null; wait $workers; kill $all_masters 2>/dev/null; wait; exit 0' INT TERM
workers='' all_masters=''
for i in 1 2 3; do
    # Masters do not require authentication on loopback by default.
    start master "$i" "$net.1$i:7400" --tokens-required
    all_masters="$all_masters $!"
    start worker "$i" "$net.1$((i + 3)):7500"
    workers="$workers $!"
done
echo "export SQUALL_CONNECT=$masters SQUALL_CA=$certs/ca.crt SQUALL_CERT=$certs/operator.crt SQUALL_KEY=$certs/operator.key"
wait
