#!/bin/sh
# The same on this machine alone, to try it: each daemon at an address of its own, 127.0.0.11 to 127.0.0.16, with its data and its log in
# ./three-by-three (or $1). Ctrl-C ends them, the workers first, and what runs on them.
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

# Starts a daemon, and says how: its kind, its number, its address, further flags.
start() {
    kind=$1 name=$1-$2 address=$3
    shift 3
    set -- "$squall" "$kind" --name "$name" --listen "$address" --http-listen= --masters "$masters" --data-dir "$dir/$name" \
        --tls-ca "$certs/ca.crt" --tls-cert "$certs/$name.crt" --tls-key "$certs/$name.key" "$@"
    "$@" >>"$dir/$name.log" 2>&1 &
    echo "$name is process $!: $*" >&2
}

# Some may have been killed before: that is what one tries here.
trap 'set +e; kill $workers 2>/dev/null; wait $workers; kill $all_masters 2>/dev/null; wait; exit 0' INT TERM
workers='' all_masters=''
for i in 1 2 3; do
    # On loopback masters would ask nobody who calls.
    start master "$i" "$net.1$i:7400" --tokens-required
    all_masters="$all_masters $!"
    start worker "$i" "$net.1$((i + 3)):7500"
    workers="$workers $!"
done
echo "export SQUALL_CONNECT=$masters SQUALL_CA=$certs/ca.crt SQUALL_CERT=$certs/operator.crt SQUALL_KEY=$certs/operator.key"
wait
