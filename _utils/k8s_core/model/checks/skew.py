"""This module checks version skew: which releases may follow the live ones, and run beside those of the other controllers."""

import re
from collections.abc import Collection, Mapping

from k8s_core.model.config.derive.releases import minor
from k8s_core.model.config.schema import API, API_CLIENTS
from k8s_core.model.util import messages

# The oldest release from which etcd's upgrade guides allow a rolling upgrade to a minor release.
# https://etcd.io/docs/v3.7/upgrades/
ETCD_UPGRADES_FROM = {"3.6": "3.5.32", "3.7": "3.6.11"}


def version_refusals(
    declared: dict[str, str], live: dict[str, str | None], others: dict[str, str | None], ignore: Collection[str] = ()
) -> list[str]:
    """
    Return why the declared releases may not follow the ``live`` ones, both by component.

    ``others`` has the releases of the other controllers' API servers by minion. ``ignore`` may have ``skew`` and ``downgrade``.
    """
    errors = []
    moves: dict[tuple[str, str, str], list[str]] = {}
    for name, release in declared.items():
        if before := live.get(name):
            moves.setdefault(("etcd:release" if name == "etcd" else "release", release, before), []).append(name)
    for (key, release, before), names in moves.items():
        where, steps = f"kubernetes_controller:{key}: {', '.join(names)} {release}", minor(release) - minor(before)
        if steps < 0 and "downgrade" not in ignore:
            first = _downgrade_advice(release) if key == "etcd:release" else ""
            errors.append(
                f"{where} would be a minor-release downgrade, {before} is live. {first}{messages.override('downgrade')}"
            )
        if abs(steps) > 1 and "skew" not in ignore:
            advice = _skip_advice(key, release, before, others)
            errors.append(
                f"{where} is {abs(steps)} minor releases from the live {before}; one at a time is supported, {advice}. "
                f"{messages.override('skew')}"
            )
    if "skew" not in ignore:
        errors += _skew(declared, live, others)
    return errors


def etcd_upgrade_refusals(release: str, members: Mapping[str, str], ignore: Collection[str] = ()) -> list[str]:
    """Return an error if ``members`` ({name or URL: release}) run a patch release that cannot be upgraded to ``release``."""
    oldest = ETCD_UPGRADES_FROM.get(".".join(release.split(".")[:2]))
    if not oldest or "skew" in ignore:
        return []
    outdated = [
        f"{member} runs {version}"
        for member, version in members.items()
        if minor(version) == minor(oldest) and _numbers(version) < _numbers(oldest)
    ]
    if not outdated:
        return []
    return [
        f"kubernetes_controller:etcd:release: etcd supports the upgrade to {release} only from {oldest} or later, but "
        f"{', '.join(outdated)}. Roll out the latest {oldest.rpartition('.')[0]} release first. {messages.override('skew')}"
    ]


def _numbers(release: str) -> list[int]:
    return [int(number) for number in re.findall(r"\d+", release)[:3]]


def left_open(declared: dict[str, str], undeclared: Collection[str], others: dict[str, str | None]) -> list[str]:
    """
    Return an error if a new controller would get the default release, while the others have another.

    ``undeclared`` are the components that have no release in the pillar, and are not live here.
    """
    different = {minion: release for minion, release in others.items() if release and release != declared.get(API)}
    if API not in undeclared or not different:
        return []
    minion, release = next(iter(different.items()))
    return [
        f"kubernetes_controller:release: is not declared, so this controller would get {declared[API]}, the formula's default, "
        f"while {minion} has {release}. Declare {release}, or the release that all are to have."
    ]


def _skip_advice(key: str, release: str, before: str, others: dict[str, str | None]) -> str:
    """
    Return the advice for a change that skips a minor release. Normally, that is to roll out the skipped release first.

    The pillar's release applies to all controllers. If another controller has the declared release already, the skipped release
    would downgrade it, so the advice is to override the check.
    """
    ahead = [minion for minion, runs in others.items() if runs and minor(runs) == minor(release)] if key == "release" else []
    if ahead:
        return f"but {ahead[0]} has {others[ahead[0]]} already: leave the release as it is, and override this check"
    between = minor(before) + (1 if minor(release) > minor(before) else -1)
    return f"go to {between // 1000}.{between % 1000} first"


def _downgrade_advice(release: str) -> str:
    """Return what has to be done first to downgrade etcd: it does not start on data that a later minor release still writes."""
    series = release.rpartition(".")[0]
    return (
        f"An etcd of {series} does not start on these data. First run `etcdctl downgrade enable {series}` on one controller, "
        f"and wait until `etcdctl endpoint status --cluster --write-out=json` shows storageVersion {series}.0 for each member. "
        "Only then override this check. "
    )


def _skew(declared: dict[str, str], live: dict[str, str | None], others: dict[str, str | None]) -> list[str]:
    """Return the errors of version skew between API servers, and between a controller's API server and its other components."""
    errors, api = [], declared.get(API) or live.get(API)
    far = {
        minion: release
        for minion, release in others.items()
        if release and API in declared and abs(minor(declared[API]) - minor(release)) > 1
    }
    if far:
        listed = ", ".join(f"{minion} ({release})" for minion, release in far.items())
        errors.append(
            f"kubernetes_controller:release: {API} {declared[API]} would be more than one minor release from that of "
            f"{listed}. First bring all to the release in between. {messages.override('skew')}"
        )
    for name in API_CLIENTS:
        if name in declared and api and minor(declared[name]) > minor(api):
            errors.append(
                f"kubernetes_controller:release: {name} {declared[name]} would be newer than this controller's {API} {api}. "
                f"{messages.override('skew')}"
            )
    return errors
