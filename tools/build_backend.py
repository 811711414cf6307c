"""This build backend tells whoever runs ``pip install`` on the repository how the formula is installed instead."""

from typing import NoReturn

MESSAGE = """\
kubernetes_controller is a Salt formula, not a Python package, so pip cannot install it.
To install it, clone the repository on your salt-master, check out a release, and run
tools/configure-master. docs/install.md has the commands.
To work on the formula, run tests/run, which installs its own tools."""


def refuse(*_args: object, **_kwargs: object) -> NoReturn:
    """End the build with the message. Unlike other exceptions, SystemExit prints no traceback."""
    raise SystemExit(MESSAGE)


get_requires_for_build_wheel = get_requires_for_build_sdist = get_requires_for_build_editable = refuse
prepare_metadata_for_build_wheel = prepare_metadata_for_build_editable = refuse
build_wheel = build_sdist = build_editable = refuse
