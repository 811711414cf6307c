"""Lets the core parse each key and certificate only once. A test has many runs, and each reads all of them again."""

import contextlib
import functools
from unittest import mock

from k8s_core.model.pki import contents, pem

SIZE = 4096


def _with_own_list(function):
    cached = functools.lru_cache(SIZE)(function)
    return functools.wraps(function)(lambda text: list(cached(text)))


# Only functions whose result depends on nothing but their arguments.
OF_PEM = {
    "certificates": _with_own_list(pem.certificates),
    "public_keys": _with_own_list(pem.public_keys),
    "signed": functools.lru_cache(SIZE)(pem.signed),
}
OF_CONTENTS = {"blocks": _with_own_list(contents.blocks), "private_key": functools.lru_cache(SIZE)(contents.private_key)}


@contextlib.contextmanager
def cached():
    with mock.patch.multiple(pem, **OF_PEM), mock.patch.multiple(contents, **OF_CONTENTS):
        yield
