"""
This module adds the checks that keep a member of etcd from starting on damaged data.

etcd's own check skips each peer that has compacted since the member stopped, and API servers compact every five minutes. So a
member that it refuses gets in on a later start, and one that was down for long is never checked. ``SCRIPT`` closes that gap: it
compares the member when that has caught up. See ``InitialCheck`` in etcd's server/etcdserver/corrupt.go.
"""

import posixpath
from collections.abc import Callable
from typing import Any

from k8s_core.model.config.derive import releases
from k8s_core.model.config.schema import listed
from k8s_core.model.config.sections import DeclaredFile, Unit
from k8s_core.model.config.types import Settings
from k8s_core.model.formats import systemd

GATE = "InitialCorruptCheck"
FORMER_FLAG = "experimental-initial-corrupt-check"  # etcd 3.6 exits if it gets both
FILE = "compare-data"  # in a generation
MARK = "member/differs-from-majority"  # in the data directory, so that it leaves with the data in a repair or a restore
# It is a shell script because it runs in etcd's unit, without Salt. It succeeds whenever it cannot tell.
SCRIPT = r"""# Stops an etcd member whose data differ from the majority's. Usage: sh compare-data before|after MARK
set -f # an IPv6 address in brackets is no pattern
mark=$2

refuse() {
  echo "error: etcd stays stopped, because its data differ from the majority's ($mark)." >&2
  exit 1
}

flag() {
  tr '\0' '\n' <"/proc/$MAINPID/cmdline" | sed -n "s/^--$1=//p"
}

ask() {
  endpoint=$1
  shift
  "$etcdctl" --endpoints="$endpoint" --cacert="$authority" --cert="$certificate" --key="$key" "$@" 2>/dev/null
}

revision_of() {
  ask "$1" --command-timeout=2s --write-out=fields endpoint status | sed -n 's/^"Revision" : //p'
}

# Prints HASH@COMPACTED. Two hashes are comparable only if their members have compacted at the same revision.
hash_of() {
  ask "$1" --command-timeout=30s --write-out=json endpoint hashkv --rev="$2" |
    sed -n 's/.*"hash":\([0-9]*\),"compact_revision":\(-\{0,1\}[0-9]*\).*/\1@\2/p'
}

if [ "$1" = before ]; then
  [ ! -e "$mark" ] || refuse
  exit 0
fi

etcdctl=$(dirname "$(readlink "/proc/$MAINPID/exe")")/etcdctl
authority=$(flag trusted-ca-file)
certificate=$(flag peer-cert-file)
key=$(flag peer-key-file)
advertised=$(flag advertise-client-urls)
own=${advertised%%,*}

# A line is: ID, status, name, peer URLs, client URLs, learner.
voters=$(ask "$own" --command-timeout=2s member list --consistency=s | grep ', false$')
size=$(echo "$voters" | wc -l)
[ "$size" -ge 3 ] || exit 0
peers=$(echo "$voters" | grep -vF -e " $own," -e ",$own," | sed -n 's/.*, \([^ ,][^ ,]*\)[^ ]*, false$/\1/p')

for attempt in 1 2 3; do
  revision=$(revision_of "$own")
  ours=$(hash_of "$own" "$revision")
  [ -n "$ours" ] || exit 0
  others=
  is_open=
  for peer in $peers; do
    [ -n "$(revision_of "$peer")" ] || continue
    theirs=$(hash_of "$peer" "$revision")
    if [ "$theirs" = "$ours" ]; then
      exit 0
    elif [ "${theirs#*@}" = "${ours#*@}" ]; then
      others="$others $theirs"
    else
      is_open=true # the peer lags, or a compaction came in between
    fi
  done
  for theirs in $others; do
    if [ "$(printf '%s\n' $others | grep -cxF "$theirs")" -gt $((size / 2)) ]; then
      echo "hash $ours at revision $revision, where the majority has $theirs" >"$mark"
      sync "$mark"
      refuse
    fi
  done
  [ -n "$is_open" ] || exit 0
  sleep "$attempt"
done
"""


def mark(settings: Settings) -> str:
    """Return the path of the file that keeps a member stopped."""
    return posixpath.join(str(settings.get("data-dir", "")), MARK)


def kept(defaults: dict[str, Any], pillar: Any, read: Callable[[str], str]) -> dict[str, Any]:
    """
    Return the defaults for a controller without a deployed configuration, on which only a deploy adds the checks.

    They would otherwise count as an edit, for which a repair or a restore is refused. ``read`` returns a file's content, or "".
    """
    live = f"{releases.home(defaults, pillar, 'etcd')}/live"
    if not read(f"{live}/start") or read(f"{live}/{FILE}"):
        return defaults
    return {**defaults, "etcd": {**defaults["etcd"], "corruption_check": False}}


def with_gate(settings: Settings) -> Settings:
    """Return the flags with etcd's own check, unless the operator has decided on it. The operator's other gates stay."""
    gates = [pair for pair in str(settings.get("feature-gates", "")).split(",") if pair.strip()]
    if FORMER_FLAG in settings or GATE in (pair.partition("=")[0].strip() for pair in gates):
        return settings
    return dict(sorted({**settings, "feature-gates": ",".join([*gates, f"{GATE}=true"])}.items()))


def with_script(files: dict[str, DeclaredFile]) -> dict[str, DeclaredFile]:
    return {**files, FILE: {"text": SCRIPT}}


def with_commands(unit: Unit, settings: Settings, live: str) -> Unit:
    """Return the unit that runs ``SCRIPT``, ahead of the operator's own commands."""
    service = dict(unit["Service"])
    for option, moment in (("ExecCondition", "before"), ("ExecStartPost", "after")):
        ours = systemd.command(["/bin/sh", f"{live}/{FILE}", moment, mark(settings)])
        service[option] = [ours, *listed(service.get(option, []))]
    return {**unit, "Service": service}
