# Issues a pod's certificate. The first master also gets an admin token, once for each data volume.
# Arguments: ROLE NAME HOST,... AUTHORITY_FOLDER TLS_FOLDER DATA_FOLDER
set -eu
role=$1 name=$2 hosts=$3 authority=$4 tls=$5 data=$6
umask 077

# `certs issue` writes beside the CA, whose folder is read-only.
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
ln -s "$authority/ca.crt" "$authority/ca.key" "$work"

set --
for host in $(echo "$hosts" | tr , ' '); do
  set -- "$@" --host "$host"
done
squall certs issue "$role" --name "$name" --days 3650 --dir "$work" "$@"
cp -fL "$work/ca.crt" "$work/$name.crt" "$work/$name.key" "$tls"

if [ "$role" = master ] && [ "${name##*-}" = 0 ] && [ ! -e "$data/admin.token" ]; then
  squall tokens bootstrap --data-dir "$data/master" > "$work/admin.token"
  cp "$work/admin.token" "$data"
fi
