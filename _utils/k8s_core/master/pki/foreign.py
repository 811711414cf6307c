"""Writes scripts that give the kubelet of another installer, such as kubeadm, the new CA and a new client certificate."""

import base64
import glob
import hashlib
import json
import shlex
from collections.abc import Iterable

from k8s_core.model.config import node_schema
from k8s_core.model.config.types import Pki
from k8s_core.model.keys.pairs import paths_of
from k8s_core.model.pki import contents, pem
from k8s_core.system import files
from k8s_core.system.pki import issue

DIRECTORY = "foreign"
AUTHORITIES = ("kubernetes", "signer")  # the CAs that a kubelet depends on
# The commands are in a function, so that none of them reads the rest of the script from standard input.
SCRIPT = r"""
fail() { echo "$node: $*" >&2; exit 1; }
flag() { tr '\0' '\n' <"/proc/$pid/cmdline" | sed -n "s/^--$1=//p; /^--$1\$/{n;p;}" | tail -n 1 | grep . || echo "$2"; }
field() { sed -n "s/^ *$1: *//p" "$2" | tr -d "\"'" | head -n 1; }
api() { curl -fsS -m 10 --noproxy '*' --cacert "$work/ca.crt" --cert "$work/client.pem" "$@" "$server/api/v1/nodes/$node"; }

main() {
  set -eu
  umask 077
  trap 'exit 1' HUP INT PIPE TERM
  command -v curl >/dev/null || fail "install curl first."
  pid=$(systemctl show --value --property=MainPID kubelet)
  [ "$pid" != 0 ] || pid=self
  kubeconfig=$(flag kubeconfig /etc/kubernetes/kubelet.conf)
  config=$(flag config "$(ls /etc/kubernetes/kubelet-config.yaml 2>/dev/null || echo /var/lib/kubelet/config.yaml)")
  certificates=$(flag cert-dir /var/lib/kubelet/pki)
  ca_file=$(flag client-ca-file "$(field clientCAFile "$config")")
  server=$(field server "$kubeconfig")
  [ "$server" ] && [ "$ca_file" ] || fail "cannot find the kubelet's kubeconfig and clientCAFile."
  work=$(mktemp -d)
  trap 'rm -r "$work"' EXIT
  printf %s "$authority" | base64 -d >"$work/ca.crt"
  printf %s "$client" | base64 -d >"$work/client.pem"
  if [ "$fallback" ] && ! api -o /dev/null; then
    echo "$node: $server does not have the new CA, so the kubelet gets $fallback."
    server=$fallback
  fi
  api -o "$work/node.json" || fail "the new certificate does not work at $server. Nothing was changed."
  grep -qF "$(cat /etc/machine-id)" "$work/node.json" || fail "this is another machine. Nothing was changed."
  # Clones share their machine ID.
  if subject=$(openssl x509 -noout -subject -nameopt RFC2253 -in "$certificates/kubelet-client-current.pem" 2>/dev/null); then
    echo "$subject," | grep -qF "CN=system:node:$node," || fail "this is another machine. Nothing was changed."
  fi

  systemctl stop kubelet
  trap 'rm -r "$work"; systemctl start kubelet' EXIT
  for file in "$kubeconfig" "$ca_file"; do cp -p --backup=numbered "$file" "$file.before-rotation"; done
  cat "$work/ca.crt" >"$ca_file"
  cp "$work/client.pem" "$certificates/kubelet-client-rotated.pem"
  ln -sfn "$certificates/kubelet-client-rotated.pem" "$certificates/kubelet-client-current.pem"
  cat >"$kubeconfig.new" <<END
apiVersion: v1
kind: Config
clusters:
- name: default
  cluster:
    server: $server
    certificate-authority-data: $authority
users:
- name: default
  user:
    client-certificate: $certificates/kubelet-client-current.pem
    client-key: $certificates/kubelet-client-current.pem
contexts:
- name: default
  context: {cluster: default, user: default}
current-context: default
END
  mv "$kubeconfig.new" "$kubeconfig"
  if [ -L "$certificates/kubelet-server-current.pem" ]; then
    rm "$certificates/kubelet-server-current.pem"
    echo "$node: approve its request for a serving certificate: kubectl get csr"
  fi
  sync -f "$kubeconfig" "$certificates"
  systemctl start kubelet
  pid=$(systemctl show --value --property=MainPID kubelet)
  sleep 10
  [ -d "/proc/$pid" ] || fail "the kubelet has exited. See: journalctl -u kubelet"
  api -o /dev/null -X PATCH -H 'Content-Type: application/merge-patch+json' -d "$confirmation"
  echo "$node has the new CA."
}

main </dev/null
"""


def path(pki: Pki, node: str) -> str:
    return f"{pki['directory']}/{DIRECTORY}/{node}.sh"


def tokens(pki: Pki, authorities: Iterable[str] = AUTHORITIES) -> list[str]:
    """Return short digests of the current CAs. A Node's annotation lists them to confirm that its kubelet has these CAs."""
    texts = [files.stored_text(paths_of(pki["directory"], name)["public"]) for name in authorities if name in AUTHORITIES]
    return [hashlib.sha256(key.encode()).hexdigest()[:16] for text in texts for key in pem.public_keys(text)[:1]]


def write(pki: Pki, node: str, fallback: str = "") -> None:
    """Write a node's script, which has a private key. ``fallback`` is the API's URL for a kubelet whose own server is gone."""
    key, subject = issue.new_key(pki), issue.distinguished_name(f"system:node:{node}", "system:nodes")
    public_key = contents.private_key(key).public_key()
    certificate = issue.leaf(pki, "kubernetes", subject, public_key, ["clientAuth"], pki["days_valid"], None)
    variables = {
        "node": node,
        "fallback": fallback,
        "authority": base64.b64encode(issue.read_text(paths_of(pki["directory"], "kubernetes")["public"]).encode()).decode(),
        "client": base64.b64encode((certificate + key).encode()).decode(),
        "confirmation": json.dumps({"metadata": {"annotations": {node_schema.CONFIRMED_AUTHORITIES: ",".join(tokens(pki))}}}),
    }
    head = "".join(f"{name}={shlex.quote(value)}\n" for name, value in variables.items())
    files.create(path(pki, node), f"# Gives this node's kubelet the new CA. Run it there as root.\n{head}{SCRIPT}")


def prune(pki: Pki, kept: Iterable[str]) -> None:
    """Delete the scripts of all nodes except those in ``kept``."""
    for script in {*glob.glob(f"{glob.escape(pki['directory'])}/{DIRECTORY}/*.sh")} - {path(pki, node) for node in kept}:
        files.remove(script)
