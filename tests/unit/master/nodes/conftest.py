"""A simulated cluster with two controllers and four workers, for the files that have none of their own."""

import pytest

from tests.support.simulated.kubelets import founded


@pytest.fixture(scope="session")
def original(tmp_path_factory):
    return founded(tmp_path_factory.mktemp("workers") / "pki", worker={"batch_size": 2})


@pytest.fixture
def cluster(original, tmp_path):
    cluster = original.copy(tmp_path / "pki")
    yield cluster
    assert cluster.violations == []
