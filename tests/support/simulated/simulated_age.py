"""Stands in for the program age, which unit tests lack. A file names its recipients, and has its content in the clear."""

import contextlib
import io
import json
from unittest import mock

from k8s_core.errors import FormulaError
from k8s_core.model.backups import identities
from k8s_core.system import age, files


def installed():
    """Return a context in which the formula finds this program."""
    return mock.patch.multiple(age, is_installed=lambda: True, encrypting=_encrypting, decrypting=_decrypting)


def opened(data):
    """Return the content of an encrypted file, without an identity."""
    return io.BytesIO(data.partition(b"\n")[2])


@contextlib.contextmanager
def _encrypting(recipients, target):
    assert recipients
    target.write(age.MAGIC[0] + json.dumps(recipients).encode() + b"\n")
    yield target
    target.flush()


@contextlib.contextmanager
def _decrypting(source, identity, label):
    source.seek(0)
    recipients = json.loads(source.readline().removeprefix(age.MAGIC[0]))
    if {*recipients}.isdisjoint(map(identities.recipient, identities.secrets(files.text(identity)))):
        raise FormulaError(f"{label} cannot be decrypted with {identity}: it was encrypted for another key.")
    yield source
