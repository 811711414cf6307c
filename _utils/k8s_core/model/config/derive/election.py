"""This module derives a component's leader election lease from its flags and its configuration file."""

from collections.abc import Mapping
from typing import Any

import yaml

from k8s_core.errors import suppress
from k8s_core.model.config.grammar.flags import is_on
from k8s_core.model.config.parse.fields import value_at

# How flags and a kube-scheduler's configuration name the leader's lease.
ELECTION = {
    "leader-elect": "leaderElect",
    "leader-elect-resource-name": "resourceName",
    "leader-elect-resource-namespace": "resourceNamespace",
}
TIMING = {
    "leader-elect-lease-duration": "leaseDuration",
    "leader-elect-renew-deadline": "renewDeadline",
    "leader-elect-retry-period": "retryPeriod",
}
SYSTEM = "kube-system"


def lease(name: str, flags: Mapping[str, Any], config: Any = None) -> str:
    """
    Return the leader lease that a component takes, NAME in kube-system or NAMESPACE/NAME; "" if it elects no leader.

    The default name of the lease is the component's ``name``. ``config`` is its configuration, as a dictionary or as YAML. As in
    kube-scheduler, a flag takes precedence over the configuration.
    """
    elects, own, namespace = _options(ELECTION, flags, config)
    if is_on(elects) is False:
        return ""
    return f"{namespace}/{own or name}" if namespace and namespace != SYSTEM else str(own or name)


def has_default_timing(flags: Mapping[str, Any], config: Any = None) -> bool:
    """Tell whether neither flags nor configuration set a duration of the election. See ``lease`` for the arguments."""
    return all(value is None for value in _options(TIMING, flags, config))


def _options(names: Mapping[str, str], flags: Mapping[str, Any], config: Any) -> list[Any]:
    options = value_at(parsed(config), "leaderElection")
    return [flags.get(flag, value_at(options, key)) for flag, key in names.items()]


def parsed(config: Any) -> Any:
    """Parse a configuration if it is YAML text. Return None for invalid YAML, which the component itself will report."""
    with suppress(yaml.YAMLError, RecursionError, ValueError):
        return yaml.safe_load(config) if isinstance(config, str) else config
    return None
