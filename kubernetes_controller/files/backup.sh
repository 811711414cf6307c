#!/bin/sh
# A scheduled backup, started by kubernetes-backup.timer on every controller: the first takes it, each other one looks
# DELAY_S seconds later whether there is a new one, and otherwise takes it. Written by the formula kubernetes_controller.
set -eu
umask 077

say() { printf '%s\n' "$*" >&2; }
fail() { say "$*"; exit 1; }
flag() { sed -n "s/^ *'\{0,1\}--$1=\([^ ']*\).*/\1/p" "$API/live/start"; }
# What was fetched never runs as root: it has the rights of nobody, with the group that reads the key, or those of the key's user.
lesser() { setpriv --reuid="$user" --regid="$group" --clear-groups --no-new-privs -- "$@"; }
etcdctl() { lesser "$TOOLS/etcdctl" --dial-timeout=3s "$@"; }
rclone() { command rclone --contimeout=10s --timeout=2m --retries=1 --low-level-retries=3 --stats=0 "$@"; }
# Reads the names of files, and prints those that expire. Only backups with a file that matches $1 count. model/backup.py has the rule.
expired() {
  files=$(grep -E "^$NAME\.(tar|db\.gz|tar\.age|db\.gz\.age|json|proven)$" || true)
  stored=$(echo "$files" | grep -E '\.(tar|gz|age)$' | cut -d. -f1)  # a note may have outlived its backup
  ordered=$(echo "$files" | grep -E "$1" | cut -d. -f1 | grep -xF "$stored" | sort -u | sort -t- -k2 |
    awk -F- -v now="$stamp" '$2 <= now')
  proven=$(echo "$files" | sed -n 's/\.proven$//p' | grep -xF "$ordered" | sort -t- -k2 | tail -n 1)
  complete=$(echo "$ordered" | grep ^kubernetes- | tail -n 1)
  for old in $(echo "$ordered" | head -n "-$KEEP"); do
    [ "$old" = "$proven" ] || [ "$old" = "$complete" ] || [ "$old" = "$name" ] || echo "$files" | grep -F "$old." | sort -r
  done
}
upload() {
  case $DESTINATION in *: | */) target=$DESTINATION$1 ;; *) target=$DESTINATION/$1 ;; esac
  rclone copyto "$DIRECTORY/$1" "$target" &&
    rclone check --quiet --download --one-way --max-depth=1 --include="/$1" "$DIRECTORY" "$DESTINATION" && return
  rclone deletefile "$target" 2>/dev/null || true
  fail "$1 could not be uploaded to kubernetes_controller:backups:destination, or differs there"
}

NAME='(kubernetes|etcd)-[0-9]{8}T[0-9]{6}Z'
node=$(printf %s "$NODE" | sed 's/["\\]/\\&/g')  # as in a JSON string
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
now=$(date +%s)
stamp=$(date -u -d "@$now" +%Y%m%dT%H%M%SZ)
scratch=$DIRECTORY/.etcd-$stamp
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

revision=$(echo "$facts" | sed -n 's/.*"revision": *\([0-9]*\).*/\1/p')
release=$(sed -n 's|.*/\([0-9][^/]*\)/bin/kube-apiserver.*|\1|p' "$API/live/start" | head -n 1)
mkdir "$scratch.root"
lesser gzip -1 -c snapshot.db >"$scratch.root/etcd.db.gz"  # whatever lies there, nothing of root's is read
rm snapshot.db
cd "$scratch.root"

name=etcd-$stamp file=etcd-$stamp.db.gz plain=etcd.db.gz
if [ -s "$RECIPIENTS" ]; then
  # The master's part has the keys and the pillar. It is of no use if it was encrypted for other recipients.
  if tar -xOf "$MASTER_PART" master.json 2>/dev/null | grep -qF "$(sha256sum <"$RECIPIENTS" | cut -c1-64)"; then
    name=kubernetes-$stamp file=kubernetes-$stamp.tar plain=backup.tar
    made=$(date -u -d "@$now" '+%Y-%m-%d %H:%M:%S UTC')
    printf '%s\n' "{\"made\": \"$made\", \"node\": \"$node\", \"revision\": $revision, \"totalKey\": $keys}" >facts.json
    cp "$MASTER_PART" backup.tar
    tar --append --file=backup.tar --remove-files facts.json etcd.db.gz
  else
    say "this backup has no keys: run \`salt-run k8s_rollout.deploy\`, which brings the master's part to this node"
  fi
  age --encrypt --recipients-file "$RECIPIENTS" --output "$plain.age" "$plain"
  plain=$plain.age file=$file.age
fi
sync "$plain"
mv "$plain" "$DIRECTORY/$file"
echo "{\"revision\": $revision, \"release\": \"$release\"}" >"$DIRECTORY/$name.json"
sync "$DIRECTORY"
cd "$DIRECTORY"
rm -rf "$scratch" "$scratch".*

# Earlier releases wrote no .json beside their snapshots here.
for old in $(ls | expired '\.json$|^etcd-'); do rm -f "$old"; done

if [ -n "$COMMAND" ]; then
  sh -c "$COMMAND" backup "$DIRECTORY/$file" || command_status=$?
fi
if [ -n "$DESTINATION" ]; then
  case $DESTINATION in /*) [ -d "$DESTINATION" ] || fail "there is no directory $DESTINATION on this node. Create or mount it" ;; esac
  upload "$file"
  upload "$name.json"
  for old in $(rclone lsf --files-only "$DESTINATION" | expired '\.json$'); do
    rclone deletefile "${target%"$name.json"}$old" || say "$old was not pruned"
  done
fi
[ -z "${command_status:-}" ] || fail "the command of kubernetes_controller:backups:command failed with status $command_status"

# Only what came to its end counts.
told="{\"at\": $(date +%s), \"node\": \"$node\", \"file\": \"$DIRECTORY/$file\", \"keys\": $keys}"
for ETCDCTL_ENDPOINTS in $servers; do
  export ETCDCTL_ENDPOINTS
  etcdctl put "$KEY" "$told" >/dev/null 2>&1 && break
done
say "$told"
