"""Tells which person is behind this process."""

import os

from k8s_core.errors import suppress
from k8s_core.system import files


def name() -> str:
    """Return the login name of the operator, even after sudo, or after salt-run has switched to the master's user."""
    sudo_user = os.environ.get("SUDO_USER")
    if sudo_user and sudo_user != "root":  # sudo in a root shell hides who has opened that shell
        return sudo_user
    with suppress(OSError):
        return os.getlogin()
    return sudo_user or files.account()
