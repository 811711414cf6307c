"""The nodes run the system that was asked for. What they run is printed, for the table in docs/compatibility.md."""

import os

from kclab import image


def test_nodes_run_what_was_asked_for(cluster, capsys):
    grains = cluster.salt("grains.item", "oscodename", "osfinger", "saltversion", "pythonversion", "systemd")["controller-1"]
    cgroups = cluster.nodes[0].exec(["stat", "--file-system", "--format=%T", "/sys/fs/cgroup"]).stdout.strip()
    python, systemd = ".".join(map(str, grains["pythonversion"][:3])), grains["systemd"]["version"]
    with capsys.disabled():
        print(f"\n{grains['osfinger']}, systemd {systemd}, {cgroups}, Salt {grains['saltversion']}, Python {python}")
    assert (grains["oscodename"], grains["saltversion"]) == (image.SUITE, image.MINION_SALT)
    assert cgroups == "cgroup2fs" or not os.environ.get("SYSTEMD_NSPAWN_UNIFIED_HIERARCHY")
    assert cluster.nodes[0].exec(["systemctl", "show", "--value", "--property=KillMode", "salt-minion"]).stdout == "mixed\n"
