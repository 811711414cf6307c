"""Declared paths in directories that the formula replaces."""

import functools

import pytest

from k8s_core.model.config.parse.merge import with_overrides
from k8s_core.model.config.sections import TABLE
from k8s_core.model.config.validate import nesting


@pytest.fixture
def notes(defaults):
    def with_path(key, path, managed=True):
        pillar = functools.reduce(lambda value, name: {name: value}, reversed(key.split(":")), path)
        base = with_overrides(TABLE.completed(defaults), {"etcd": {"managed": managed}})
        return [text for check in (nesting.errors, nesting.notes) for text in check(with_overrides(base, pillar))]

    return with_path


@pytest.mark.parametrize(
    ("key", "path", "fate"),
    [
        ("backups:directory", "/var/lib/etcd", "replaces"),
        ("pki:directory", "/var/lib/etcd/pki", "replaces"),
        ("rollout:rehearsal:directory", "/var/lib/etcd/member", "replaces"),
        ("admin:kubeconfig", "/var/lib/kubernetes/live/admin.conf", "deletes"),
        ("pki:file_tree", "/etc/kubernetes/node/generations", "deletes"),
        ("etcd:data_dir", "/run/kubernetes-rehearsal/etcd", "deletes"),
        ("backups:sets", "/srv/kubernetes_controller/pki/hosts/backups", "archives"),
    ],
)
def test_unsafe_path_gets_one_note_with_its_key(notes, key, path, fate):
    (note,) = notes(key, path)
    assert note.startswith(f"kubernetes_controller:{key}: {path} is in ") and fate in note


def test_safe_path_gets_no_note(notes):
    assert notes("backups:directory", "/var/lib/etcd-backups") == []
    assert notes("backups:directory", "/var/lib/kubernetes/backups") == []
    assert notes("backups:directory", "/var/lib/etcd", managed=False) == []
    assert notes("etcd:settings:wal-dir", "/var/lib/etcd/wal") == []
