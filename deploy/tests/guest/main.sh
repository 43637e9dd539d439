#!/bin/bash
# Runs the tests that vm.sh selects. They reconfigure the machine, so they run only in its guest.
set -euo pipefail
read -ra tests </share/tests
export HOME=/root
# Fewer garbage collections make the Go programs faster.
export GOGC=400

for test in "${tests[@]}"; do
    echo "== $test"
    cd "$(mktemp -d)"
    bash -euo pipefail "/share/deploy/tests/guest/$test.sh"
done
touch /share/passed
