"""Lists and rejects the Salt keys of minions, and explains why a minion does not respond."""

import shlex
from collections.abc import Mapping, Sequence
from typing import Any

import salt.key

from k8s_core.errors import FormulaError, suppress
from k8s_core.model.formats import shell
from k8s_core.model.util import messages

Keys = Mapping[str, Sequence[str]]  # minion ids by the state of their keys, as in ``salt-key -L``
NO_RESPONSE = "kubernetes_controller:controllers:{minion}: the minion did not respond"
ACCEPTED = "minions"
# A key that the master has denied comes first, because the former key of a reinstalled machine is still accepted.
ADVICE = {
    "minions_denied": (
        "Its key was denied, as the master has another key for this id. If you have reinstalled the machine, run "
        "`salt-key -d {minion}`, restart its salt-minion, and run `salt-key -a {minion}`."
    ),
    ACCEPTED: (
        "Its key is accepted. Check that salt-minion runs there, has room on its disk (`df -h /var`) and reaches this master "
        "(`salt {target} test.ping`). A minion before Salt 3006.12 or 3007.4 cannot log in (minimum_auth_version). "
        "If the machine is gone, docs/runbook-controllers.md, 'A controller does not respond', says how to replace it and "
        "how to change the others meanwhile."
    ),
    "minions_pre": "Its key is not accepted yet: `salt-key -a {minion}`.",
    "minions_rejected": "Its key was rejected (`salt-key -L`).",
}
REMEDIES = {"minions_denied": "salt-key -d {node}", "minions_pre": "salt-key -a {node}", ACCEPTED: ""}


def known(opts: Mapping[str, Any]) -> Keys:
    """Return the Salt keys, or {} if they cannot be listed. Use this only for decisions that are safe without the keys."""
    with suppress(FormulaError):
        return _list(opts)
    return {}


def admitted(opts: Mapping[str, Any]) -> list[str]:
    """Return the minions whose keys are accepted or pending. Raises FormulaError if the keys cannot be listed."""
    keys = _list(opts)
    if not keys.get("minions"):  # Salt lists a directory that it cannot read as an empty one
        raise FormulaError("Cannot list the Salt keys of this master: none is accepted. Check `salt-key -L`.")
    return [*keys["minions"], *keys.get("minions_pre", ())]


def reject(opts: Mapping[str, Any], minion: str) -> None:
    """Reject a minion's accepted or pending key. Salt then rotates the key that encrypts published jobs. Raises FormulaError."""
    try:
        with salt.key.get_key(opts) as keys:
            keys.reject(match_dict={state: [minion] for state in ("minions", "minions_pre")}, include_accepted=True)
    except Exception as exc:  # whatever the master's store of keys raises
        raise FormulaError(f"Cannot reject the Salt key of {minion}: {exc}") from exc
    if minion in admitted(opts):  # Salt only logs a key that it cannot move
        raise FormulaError(
            f"The Salt key of {minion} is still accepted. Next: `salt-key -r {shlex.quote(minion)} --include-accepted`"
        )


def state_of(minion: str, keys: Keys) -> str:
    """Return the state of a minion's key that explains best why the minion does not respond; "" if it has no key."""
    return next((state for state in ADVICE if minion in keys.get(state, ())), "")


def advice(minion: str, state: str) -> str:
    """Return what to do about a minion that does not respond, and whose key is in this state."""
    return ADVICE[state].format(minion=shlex.quote(minion), target=shell.target(minion))


def remedy(minion: str, keys: Keys) -> str:
    """Return the template of the next command for a minion whose key keeps it from responding; "" if its key is fine."""
    return REMEDIES.get(state_of(minion, keys), "salt-key -L") if keys else ""


def no_response(minion: str, keys: Keys) -> str:
    """Return the error for a declared controller that did not respond, with advice that fits the state of its Salt key."""
    error = NO_RESPONSE.format(minion=minion)
    if state := state_of(minion, keys):
        return f"{error}. {advice(minion, state)}"
    accepted = keys.get("minions") or []
    return (
        f"{error}: this master has no key of that id{messages.hint(minion, accepted)}. Correct the id, or accept the key of that "
        f"minion (accepted: {messages.some(accepted, 10) or 'none'})."
    )


def no_responses(minions: Sequence[str], keys: Keys) -> list[str]:
    """
    Return an error for each controller that did not respond.

    The advice for accepted keys appears only once, in the last such error.
    """
    accepted = [minion for minion in minions if state_of(minion, keys) == ACCEPTED]
    return [
        f"{NO_RESPONSE.format(minion=minion)}." if minion in accepted[:-1] else no_response(minion, keys) for minion in minions
    ]


def _list(opts: Mapping[str, Any]) -> Keys:
    try:
        # The master's cache of keys is up to a minute old, and an eviction has to see its own rejection.
        with salt.key.get_key({**opts, "key_cache": ""} if opts.get("key_cache") else opts) as keys:
            return dict(keys.list_keys())
    except Exception as exc:  # whatever the master's store of keys raises
        raise FormulaError(f"Cannot list the Salt keys of this master: {exc}. Check that `salt-key -L` works.") from exc
