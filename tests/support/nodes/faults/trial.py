"""One row of the table on real nodes: inject the fault, run what the operator runs, and judge what serves."""

import contextlib
import json
import secrets

from .judge import COMPONENTS, Judge


def attempt(world, fault, check_health=True):
    """Try a fault, and leave its pillar declared. ``world.judge`` knows the cluster of before."""
    judge = world.judge = Judge(world.cluster, world.witness)
    with contextlib.ExitStack() as broken:
        world.cluster.pillar(json.loads(json.dumps(fault.pillar).replace("FRESH", f"f{secrets.token_hex(4)}")))
        if fault.inject:
            broken.enter_context(fault.inject(world))
        outcome = fault.run(world)
        print(outcome.said)
        if fault.outage:
            broken.close()
        assert_output(fault, outcome)
        if check_health:
            judge.all_serve(patience_s=90 if fault.outage else 0)
        assert_generations(world, fault)
        judge.nothing_is_lost()


def assert_output(fault, outcome):
    """What the operator reads has the reason, and nothing that only a programmer reads."""
    assert outcome.ok == (fault.serves == "new"), outcome.said
    for words in fault.says:
        assert words in outcome.said
    assert "Traceback" not in outcome.said


def assert_generations(world, fault):
    def places(components):
        return {(node.name, component) for node in world.cluster.nodes[: fault.nodes] for component in components}

    if fault.serves == "old":
        hit = {(node.name, component) for node in world.others for component in COMPONENTS} if fault.outage else set()
        world.judge.old_serves(places(fault.touched) | hit)
    else:
        world.judge.new_serves(places(fault.changed))
