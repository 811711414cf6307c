"""The step between two issuers of service account tokens: all API servers accept the new one, and the former one signs still."""

from k8s_core.master import minions
from k8s_core.model.config import placeholders, schema
from k8s_core.model.config.rows import Config
from k8s_core.node.generation import disk

FLAG = "service-account-issuer"


def live(home: str) -> list[str]:
    """
    Return the issuers (list of str) whose tokens the live API server accepts. The first one is in what it signs.

    home
        Its ``conf_dir``.
    """
    return schema.listed(disk.flags(home).get(FLAG, []))


def accepted_first(cfg: Config) -> list[str]:
    """
    Return the declared issuers (list, as the pillar has them), those before the others that every API server accepts now.

    Returns [] if this step is not needed, as all accept the first one, or leads nowhere, as they accept none that is declared.
    The controllers only choose among what the operator declared.
    """
    nodes = list(cfg["controllers"])
    declared = schema.listed(cfg["apiserver"]["settings"].get(FLAG) or [])
    if len(declared) < 2:
        return []
    answers = minions.ask(nodes, "k8s_controller.issuers", cfg["conf_dir"]).values()
    lives = [answer for answer in answers if answer and isinstance(answer, list)]
    words = placeholders.values(cfg, nodes[0])
    known = [one for one in declared if all(placeholders.fill(one, words) in live for live in lives)]
    return [] if declared[0] in known or not known else [*known, *(one for one in declared if one not in known)]
