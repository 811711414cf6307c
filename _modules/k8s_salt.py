"""This module checks Salt's own settings on this minion."""

import k8s_core

k8s_core.renew(__file__)
from k8s_core.model.config import salt_settings
from k8s_core.system.loader import __opts__, __salt__


def errors(only_unsafe: bool = False) -> list[str]:
    """
    Return a message for each setting of this minion that is incompatible with the formula.

    only_unsafe
        True: list only settings that would make a state run skip a safety check (default False). Each of the formula's state
        files checks these settings on a minion.

    CLI Example:

    .. code-block:: bash

        salt -L controller-1,controller-2,controller-3 k8s_salt.errors
    """
    # Salt takes these from grains and pillar, too.
    opts = {**__opts__, **{key: __salt__["config.option"](key) for key in ("global_state_conditions", "state_data")}}
    check = salt_settings.unsafe if only_unsafe else salt_settings.errors
    return check(opts, matches=lambda target: bool(__salt__["match.compound"](target)))
