#!/bin/sh
# Creates a CA and certificates for three masters, three workers and an operator in ./certs (or $1).
set -eu
dir=${1:-certs}
squall=${SQUALL:-squall}
"$squall" certs init --dir "$dir"
for i in 1 2 3; do
    "$squall" certs issue master --name "master-$i" --host "master-$i" --host "node-$i" --dir "$dir"
    "$squall" certs issue worker --name "worker-$i" --host "worker-$i" --host "node-$i" --dir "$dir"
done
"$squall" certs issue user --name operator --role admin --dir "$dir"
