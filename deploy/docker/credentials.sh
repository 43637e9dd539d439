#!/bin/sh
# Usage: credentials.sh DATA_FOLDER_OF_MASTER_1
# Makes the CA, the certificates and the admin token of compose.yaml, unless they exist. Runs as root, in the folder that
# holds the volumes authority, master-tls and worker-tls.
set -eu
data=$1
squall_user=10001
umask 077

[ -e authority/ca.key ] || squall certs init --dir authority --days 3651

for role in master worker; do
    for name in "$role-1" "$role-2" "$role-3"; do
        if [ ! -e "authority/$name.key" ]; then
            squall certs issue "$role" --name "$name" --host "$name" --host localhost --host 127.0.0.1 --days 3650 --dir authority
        fi
        cp authority/ca.crt "authority/$name.crt" "authority/$name.key" "$role-tls"
    done
done
# Workers run as root.
chown -R "$squall_user" master-tls

if [ ! -s "$data/admin.token" ]; then
    mkdir -p "$data/master"
    chown "$squall_user" "$data/master"
    squall tokens bootstrap --data-dir "$data/master" >"$data/admin.token"
    chown "$squall_user" "$data/admin.token"
fi
