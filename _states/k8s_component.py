"""These states run the control plane's components from generations. The steps are in ``k8s_core.machine.rollout.promotion``."""

from salt.exceptions import CommandExecutionError

import k8s_core

k8s_core.renew(__file__)
from k8s_core.errors import describe
from k8s_core.machine.generation import difference, edits
from k8s_core.machine.operations import departure, remains, takeover
from k8s_core.machine.rollout import promotion, together
from k8s_core.model.config.schema import ORDER
from k8s_core.model.config.types import Component, Components
from k8s_core.system.loader import JOB, Outcome, state


@state("{name}")
def running(name: str, component: Component) -> Outcome:
    """
    Ensure that a component runs the generation that the pillar declares, and serves.

    name
        The component, for instance ``kube-scheduler``; also the name of its systemd unit.
    component
        Its entry in the configuration's ``components``: references only, no secrets.

    A declared generation that differs from the live one is written beside it, rehearsed if it has not passed yet, promoted by
    one rename under the restart lock, and activated by a reload if the component supports that, otherwise by a restart. If it
    does not pass its gate, it is rolled back. A generation that failed by its own fault is not tried again until
    ``k8s_component.retry``. With ``rollout:mode: manual`` nothing is promoted.

    .. code-block:: yaml

        kube-scheduler runs as declared:
          k8s_component.running:
            - name: kube-scheduler
            - component: {{ cfg.components["kube-scheduler"] | json }}
    """
    return promotion.run(component, JOB.test)


@state()
def renewed(name: str, components: Components) -> Outcome:
    """
    Ensure that no component runs with a certificate that expires within 30 days, if the pillar has a renewed one.

    name
        The ID of the state; not used.
    components
        The configuration's ``components``.

    This state runs after a rollout was refused or rolled back. It keeps the live release, flags and other files. The change is
    rehearsed, gated and rolled back like any other. With ``rollout:mode: manual`` nothing is changed. In a run of
    ``k8s_rollout.renew``, it replaces every certificate that has a successor.

    .. code-block:: yaml

        Expiring certificates are renewed even if a change fails:
          k8s_component.renewed:
            - components: {{ cfg.components | json }}
    """
    changes, errors = {}, []
    for key in filter(components.__contains__, ORDER):
        try:
            if files := promotion.renew(components[key], JOB.test, is_refused=not edits.are_kept(JOB)):
                changes[key] = {"renewed": files}
        except (CommandExecutionError, OSError) as exc:
            errors.append(f"{key}: {describe(exc)}")
    if errors:
        return {"result": False, "changes": changes, "comment": "\n".join(errors)}
    if not changes:
        return {"comment": "No certificate has to be renewed now."}
    verb = "would be" if JOB.test else "were"
    return {"changes": changes, "comment": f"The certificates of {', '.join(changes)} {verb} renewed, with the live settings."}


@state("{name}")
def switched(name: str, component: Component) -> Outcome:
    """
    Ensure that the declared generation of a component is live. If another one was live, the component is stopped and stays
    stopped.

    name
        The component, for instance ``kube-scheduler``.
    component
        Its entry in the configuration's ``components``.

    Use this for a change that all controllers have to make together. When the components are stopped everywhere,
    ``k8s_component.start`` starts them, and ``running`` checks that they serve.

    .. code-block:: yaml

        kube-scheduler is switched to its declared generation without a start:
          k8s_component.switched:
            - name: kube-scheduler
            - component: {{ cfg.components["kube-scheduler"] | json }}
    """
    if not (changes := difference.differences(component)):
        return {"comment": f"{name} has its declared generation."}
    if JOB.test:
        return {"changes": changes, "comment": f"{name} would stop."}
    together.stop_and_promote(component)
    return {"changes": changes, "comment": f"{name} is stopped."}


@state("{name}")
def removed(name: str, component: Component) -> Outcome:
    """
    Ensure that a component is stopped, and that everything the formula installed for it is removed.

    name
        The component, for instance ``kube-scheduler``.
    component
        Its entry in the configuration's ``components``.

    Its generations are deleted with their keys. etcd's data are left to ``k8s_etcd.erased``. A component that the formula did not
    start is left alone.

    .. code-block:: yaml

        kube-scheduler is uninstalled:
          k8s_component.removed:
            - name: kube-scheduler
            - component: {{ cfg.components["kube-scheduler"] | json }}
    """
    if not (changes := departure.left(component)):
        return {"comment": f"Nothing of {name} is here."}
    if JOB.test:
        return {"changes": changes, "comment": f"{name} would be stopped and removed."}
    departure.remove(component)
    return {"changes": changes, "comment": f"{name} was stopped and removed."}


@state()
def credentials_absent(name: str, components: Components, sources: list[str] | None = None) -> Outcome:
    """
    Ensure that an uninstalled controller has none of the formula's keys, passwords and scratch copies of data any more.

    name
        The configuration's ``conf_dir``.
    components
        The configuration's ``components``.
    sources
        The URLs of the files of manifests, whose copies in the minion's cache are deleted (default: none).

    Keys in files that the formula did not make are not deleted, but named.

    .. code-block:: yaml

        No key or password is left:
          k8s_component.credentials_absent:
            - name: /var/lib/kubernetes
            - components: {{ cfg.components | json }}
    """
    paths, others = remains.credentials(components, name, sources or []), [*remains.foreign(components)]
    if not JOB.test:
        remains.delete_credentials(paths, name)
    notes = [f"Credentials {'would be' if JOB.test else 'were'} deleted in {remains.places(paths)}."] if paths else []
    if others:
        notes.append(f"Keys that the formula did not make stay in {', '.join(others)}. Delete them yourself.")
    return {"changes": dict.fromkeys(paths, "deleted"), "comment": " ".join(notes) or "No key is here.", "stays": bool(others)}


@state("{name}")
def reverted(name: str, component: Component) -> Outcome:
    """
    Ensure that a component runs from the static pod or unit that it had before an unfinished adoption.

    name
        The component, for instance ``kube-scheduler``.
    component
        Its entry in the configuration's ``components``.

    The state takes the restart lock. If the static pod or unit does not serve, the formula's generation is started again.

    .. code-block:: yaml

        kube-scheduler runs as before the adoption:
          k8s_component.reverted:
            - name: kube-scheduler
            - component: {{ cfg.components["kube-scheduler"] | json }}
    """
    if not (changes := takeover.revert(component, JOB.test)):
        return {"comment": f"{name} has no unfinished adoption to abandon."}
    return {"changes": changes, "comment": f"{name} {'would run' if JOB.test else 'runs'} as before the adoption."}
