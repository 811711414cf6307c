"""Make a generation with the live settings and renewed certificates, for a component that does not get its declared one."""

import functools
import os

from k8s_core.errors import FormulaError, suppress
from k8s_core.machine.generation import build, difference, disk, edits, store
from k8s_core.model.config.types import Component
from k8s_core.model.pki import pem
from k8s_core.system.pki import expiry, kubeconfig

LAST_DAYS = 2
EMBEDDED = "client-key-data: "


def due(component: Component, is_refused: bool = True) -> dict[str, str]:
    """
    Return the new texts of the live generation's certificates and of their keys, by file.

    If the declared generation ``is_refused``, only expiring certificates count. A certificate with other names is a change for a
    deploy, so it takes the place of the live one only when that expires.
    """
    links, texts = disk.links(component["home"]), dict[str, str]()
    expiring = expiry.ends(os.path.join(component["home"], "live"), expiry.URGENT_DAYS if is_refused else None)
    if not expiring or not links["good"]:
        return {}
    live, declared = build.as_prepared(component, links["live"]), build.available(component)
    urgent = expiry.ends(os.path.join(component["home"], "live"), expiry.URGENT_DAYS)
    for name in sorted(expiring.keys() & declared.keys()):
        renews = functools.partial(_renews, may_gain_names=name in urgent, may_lose_names=is_last_chance(component))
        old, new = live[name].text, declared[name].text
        with suppress(FormulaError):  # the preflight reports a file that cannot be read
            if EMBEDDED in old and renews(kubeconfig.certificate(old), *kubeconfig.pair(new)):
                lines = dict(zip(difference.PAIR.findall(old), difference.PAIR.findall(new), strict=True))
                texts[name] = functools.reduce(lambda text, line: text.replace(*line), lines.items(), old)
            for key in live.keys() & declared.keys() if pem.is_file(old) else ():
                if "PRIVATE KEY" in live[key].text and pem.is_pair(old, live[key].text) and renews(old, new, declared[key].text):
                    texts |= {name: new, key: declared[key].text}
    return texts


def is_last_chance(component: Component) -> bool:
    """Tell whether a live certificate expires so soon that waiting is the greater risk."""
    return bool(expiry.ends(os.path.join(component["home"], "live"), LAST_DAYS))


def _renews(old: str, new: str, key: str, may_gain_names: bool, may_lose_names: bool) -> bool:
    """Tell whether a certificate and its key can take the place of another one without any other change."""
    previous, present = pem.certificates(old)[0], pem.certificates(new)[0]
    before, after = ({*pem.purpose(text).splitlines()} for text in (old, new))
    return (
        bool(before)
        and (may_lose_names or before <= after)
        and (may_gain_names or after <= before)
        and (present.issuer, present.subject) == (previous.issuer, previous.subject)
        and present.not_valid_after_utc > previous.not_valid_after_utc
        and not pem.problems(new, key)
    )


def prepare(component: Component, texts: dict[str, str]) -> str:
    """Write the live generation with other texts of some files, and return its name. Raises FormulaError if it failed before."""
    home = component["home"]
    live_name = disk.links(home)["live"] or ""
    live = build.as_prepared(component, live_name)
    wanted = {name: file._replace(text=texts.get(name, file.text)) for name, file in live.items()}
    wanted |= edits.carried(component, live, live_name)
    generation = store.name_for(home, wanted, functools.partial(build.as_prepared, component))
    if reason := store.failures(home).get(disk.digest_in(generation)):
        raise FormulaError(f"the renewed certificates failed their gate before: {reason}")
    if not os.path.isdir(os.path.join(home, "generations", generation)):
        store.write(home, generation, wanted, live["start"].group)
    return generation
