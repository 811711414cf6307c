"""A release leaves a restore unfinished, and the formula is updated before anybody continues it."""

import pytest
from kclab import master as lab_master
from stored import confirmed, differing, last_set, objects, runner
from test_bare_takeover import RELEASES, forget_formula, install
from test_restore import UNIT, attempt, interrupt, next_command, output


@pytest.mark.parametrize(("version", "step"), [("0.2.0", "in"), ("1.0.0", "in"), ("1.0.0", "ready")])
def test_restore_of_a_release_is_finished(bare, version, step):
    lab, node = bare.lab, bare.nodes[0]
    try:
        install(lab, RELEASES[version], bare.nodes)
        runner(bare, "k8s_rollout.deploy")
        bare.kubectl("create", "secret", "generic", "precious", "--from-literal=key=value")
        runner(bare, "k8s_rollout.backup")
        bare.kubectl("delete", "secret", "precious")
        interrupt(bare, confirmed(bare, last_set(bare)), node, step=step)
        lab.master.exec(["systemctl", "kill", "--signal=KILL", UNIT])
        output(bare)

        lab_master.link_formula(lab.master)
        refusal = attempt(bare, "k8s_rollout.deploy")
        assert (refusal.returncode, "is unfinished" in refusal.stdout) == (1, True)
        assert attempt(bare, *next_command(bare)).returncode == 0
        assert bare.kubectl("get", "secret", "precious", "-o", "jsonpath={.data.key}").stdout == "dmFsdWU="
        assert bare.health()[0] == 0
        bare.wait_for("the same data", lambda: not any(differing(objects(node), objects(other)) for other in bare.nodes[1:]))
    finally:
        lab_master.link_formula(lab.master)
        lab_master.write_pillar(lab.master, lab.nodes)
        forget_formula(lab)
