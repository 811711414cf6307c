"""The client of the API server: paging, retries and errors."""

import json

import pytest

from k8s_core.machine.clients import apiserver
from k8s_core.machine.cluster import review, workloads
from k8s_core.system import waiting

STORED = "c3RvcmVkLXRva2Vu"


@pytest.fixture
def serve(monkeypatch):
    """A function that sets the responses, and returns the list of requested paths."""
    monkeypatch.setattr(waiting, "pause", lambda _: None)

    def set_responses(*responses):
        paths = []

        def request(api, path, **_):
            paths.append(path)
            if isinstance(response := responses[len(paths) - 1], OSError):
                raise response
            return {"status": response[0], "body": json.dumps(response[1])}

        monkeypatch.setattr(apiserver, "request", request)
        return paths

    return set_responses


def test_only_the_first_page_names_the_revision(serve):
    paths = serve((200, {"items": [1], "metadata": {"continue": "next"}}), (200, {"items": [2]}))
    assert list(apiserver.Client({}).items("/pods", limit=1, revision=7)) == [1, 2]
    assert paths == ["/pods?limit=1&resourceVersion=7&resourceVersionMatch=Exact", "/pods?limit=1&continue=next"]


def test_broken_connection_and_throttling_are_retried(serve):
    serve(ConnectionResetError(), (429, {}), (200, {"kind": "Pod"}))
    assert apiserver.Client({}, tries=3).call("/pod") == {"kind": "Pod"}


@pytest.mark.parametrize(("status", "options"), [(500, {}), (429, {"probe": True})])
def test_errors_and_probes_are_not_retried(serve, status, options):
    paths = serve((status, {"message": "no"}))
    with pytest.raises(apiserver.ApiError, match=f"^/pod: the API server returned {status}: no$"):
        apiserver.Client({}, tries=3).call("/pod?watch=0", **options)
    assert len(paths) == 1


@pytest.mark.parametrize("status", [200, 500])
@pytest.mark.parametrize("read", [lambda: workloads.key_users({}, {"service-account": None}), lambda: review.listed({})])
def test_failed_list_of_secrets_does_not_quote_the_server(monkeypatch, read, status):
    def request(api, path, **_):
        return {"status": status, "body": f"cannot decode {STORED}"} if "/secrets" in path else {"status": 200, "body": "{}"}

    monkeypatch.setattr(apiserver, "request", request)
    with pytest.raises(apiserver.ApiError, match="^/api/v1/secrets: ") as error:
        read()
    assert STORED not in str(error.value)
