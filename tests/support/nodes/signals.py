"""Send a signal to a runner command on the lab's master at a chosen moment."""

import shlex


def signalled(cluster, command, after, signal="INT", whom="$runner", timeout_s=600, delay_s=0):
    """Run ``salt-run COMMAND``, and signal it ``delay_s`` after it prints ``after``. Returns its exit status and its output."""
    script = f"""
        salt-run {shlex.join(command)} >/run/output 2>&1 & runner=$!
        while kill -0 $runner && ! grep -qF {shlex.quote(after)} /run/output; do sleep 0.1; done
        sleep {delay_s}; kill -{signal} {whom}; wait $runner; echo $?
    """
    status = int(cluster.lab.master.exec(["bash", "-c", script], timeout=timeout_s).stdout)
    output = cluster.lab.master.exec(["cat", "/run/output"]).stdout
    print(f"salt-run {shlex.join(command)}, SIG{signal} after {after!r}: exit status {status}\n{output[-4000:]}")
    return status, output
