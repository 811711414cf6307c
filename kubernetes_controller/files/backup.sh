#!/bin/sh
# A scheduled backup of etcd, started by kubernetes-backup.timer on every controller: the first takes it, each other one looks
# DELAY_S seconds later whether there is a new one, and otherwise takes it. Written by the formula kubernetes_controller.
set -eu
umask 077

say() { echo "$*" >&2; }
fail() { say "$*"; exit 1; }
flag() { sed -n "s/^ *'\{0,1\}--$1=\([^ ']*\).*/\1/p" "$API/live/start"; }
# What was fetched never runs as root: it has the rights of nobody, with the group that reads the key, or those of the key's user.
lesser() { setpriv --reuid="$user" --regid="$group" --clear-groups --no-new-privs -- "$@"; }
etcdctl() { lesser "$TOOLS/etcdctl" --dial-timeout=3s "$@"; }

began=$(date +%s)
sleep "$DELAY_S"
export ETCDCTL_CACERT="$(flag etcd-cafile)" ETCDCTL_CERT="$(flag etcd-certfile)" ETCDCTL_KEY="$(flag etcd-keyfile)"
user=$(stat -L -c %u "$ETCDCTL_KEY" 2>/dev/null || echo 65533) group=$(stat -L -c %g "$ETCDCTL_KEY" 2>/dev/null || echo 65533)
[ "$user" != 0 ] || [ "$group" = 0 ] || user=65533
servers=$(flag etcd-servers | tr , '\n')
# The member of this node first. Each is asked alone: one without a quorum gives its data, too.
servers=$(echo "$servers" | grep -F "//$ADDRESS:" || true; echo "$servers" | grep -vF "//$ADDRESS:" || true)
[ -n "$servers" ] || fail "no API server is live here whose etcd could be asked"

for ETCDCTL_ENDPOINTS in $servers; do
  export ETCDCTL_ENDPOINTS
  last=$(etcdctl get --consistency=s --print-value-only "$KEY" 2>/dev/null | sed -n 's/.*"at": *\([0-9]*\).*/\1/p') || continue
  # One that is dated in the future comes from a wrong clock. If it counted, there would be no backup until then.
  if [ "${last:-0}" -ge $((began - 60)) ] && [ "$last" -le $(($(date +%s) + 60)) ]; then
    say "another controller has taken the backup"
    exit 0
  fi
done

mkdir -p "$DIRECTORY"
chmod 0700 "$DIRECTORY"
rm -rf "$DIRECTORY"/.etcd-*
name=etcd-$(date -u +%Y%m%dT%H%M%SZ).db
scratch=$DIRECTORY/.$name
trap 'cd / && rm -rf "$scratch" "$scratch".*' EXIT
mkdir "$scratch"
chown "$user:$group" "$scratch"
cd "$scratch"

for ETCDCTL_ENDPOINTS in $servers; do
  export ETCDCTL_ENDPOINTS
  size=$(etcdctl endpoint status --write-out=json 2>>"$scratch.log" | sed -n 's/.*"dbSize": *\([0-9]*\).*/\1/p') || continue
  [ -n "$size" ] || continue
  free=$(df --output=avail -B1 "$DIRECTORY" | tail -n 1)
  [ "$free" -gt $((size * 22 / 10 + 67108864)) ] || fail "$DIRECTORY has $free bytes free, too little for a copy of etcd's $size"
  etcdctl --command-timeout=1800s snapshot save snapshot.db >/dev/null 2>>"$scratch.log" && break
  rm -f snapshot.db
done
if [ ! -e snapshot.db ]; then
  cat "$scratch.log" >&2
  ! grep -Eq 'etcdserver: (permission denied|user name)' "$scratch.log" ||
    fail "etcd denies the snapshot. Grant the role root to the user that is the common name of $ETCDCTL_CERT"
  fail "no member of etcd gives its data: $(echo "$servers" | tr '\n' ' ')"
fi
facts=$(lesser "$TOOLS/etcdutl" snapshot status snapshot.db --write-out=json)
keys=$(echo "$facts" | sed -n 's/.*"totalKey": *\([0-9]*\).*/\1/p')
[ "${keys:-0}" -gt 0 ] || fail "the snapshot is not good: $facts"

lesser gzip -1 -c snapshot.db >"$scratch.gz"  # whatever lies there, nothing of root's is read
file=$name.gz
if [ -s "$RECIPIENTS" ]; then
  age --encrypt --recipients-file "$RECIPIENTS" --output "$scratch.gz.age" "$scratch.gz"
  rm "$scratch.gz"
  file=$file.age
fi
sync "$scratch${file#"$name"}"
mv "$scratch${file#"$name"}" "$DIRECTORY/$file"
sync "$DIRECTORY"

ls "$DIRECTORY" | grep -E '^etcd-[0-9TZ]+\.db\.gz(\.age)?$' | sort | head -n "-$KEEP" | while read -r old; do
  rm -f "$DIRECTORY/$old"
done

if [ -n "$COMMAND" ]; then
  sh -c "$COMMAND" backup "$DIRECTORY/$file" || fail "the command of kubernetes_controller:backups:command failed with status $?"
fi

# Only what came to its end counts.
told="{\"at\": $(date +%s), \"node\": \"$NODE\", \"file\": \"$DIRECTORY/$file\", \"keys\": $keys}"
for ETCDCTL_ENDPOINTS in $servers; do
  export ETCDCTL_ENDPOINTS
  etcdctl put "$KEY" "$told" >/dev/null 2>&1 && break
done
say "$told"
