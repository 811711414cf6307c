"""Promise 14 on a real cluster: what clients hold on to is kept, or its loss is refused untouched."""

import base64
import itertools
import json
import threading

import yaml

from tests.support.nodes.variants import SHORT_REHEARSAL

ISSUER, NEW = "https://kubernetes.default.svc.cluster.local", "https://new.example.com"
PREFLIGHT = "kubernetes_controller.preflight"
HOME, CONFIGMAPS = "/var/lib/kubernetes", "/api/v1/namespaces/default/configmaps"
ACCOUNT = {"kubernetes.io/service-account.name": "default"}
OF_BEFORE = [
    {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "of-before"}, "data": {"word": "old"}},
    {
        "apiVersion": "v1",
        "kind": "Secret",
        "type": "kubernetes.io/service-account-token",
        "metadata": {"name": "of-before", "annotations": ACCOUNT},
    },
]


def issuers(*listed):
    return {"apiserver": {"settings": {"service-account-issuer": list(listed)}}}


def statuses(cluster, token):
    """What each API server answers to whoever has this token: 403 that it knows him, 401 that it does not."""
    asked = ["-H", f"Authorization: Bearer {token}"]
    return [cluster.get(node, "/api/v1/namespaces", *asked)[0] for node in cluster.nodes]


def once(*words):
    return f"pillar={json.dumps({'kubernetes_controller': {'rollout': {'ignore': list(words)}}})}"


class Clients:
    """
    While it lasts, somebody makes a token at one API server after the other, shows it to all with those of before, and counts in
    a ConfigMap; somebody else watches that, as informers do. ``refused`` has each 401.
    """

    def __init__(self, cluster, tokens, version):
        self.cluster, self.tokens, self.version = cluster, tokens, version
        self.made, self.refused, self.written, self.watched, self.over = 0, [], [], [], threading.Event()
        self.threads = [threading.Thread(target=one, daemon=True) for one in (self._asks, self._watches)]

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self.over.set()
        for thread in self.threads:
            thread.join()

    def _kubectl(self, node, *words):
        done = self.cluster.kubectl("--server", f"https://{node.address}:6443", "--request-timeout=9s", *words, check=False)
        return "" if done.returncode else done.stdout.strip()

    def _asks(self):
        for number, node in enumerate(itertools.cycle(self.cluster.nodes)):
            token = self._kubectl(node, "create", "token", "default")
            self.made += bool(token)
            for one in (token, *self.tokens) if token else self.tokens:
                said = statuses(self.cluster, one)
                self.refused += [(node.name, said)] if 401 in said else []
            if self._kubectl(node, "patch", "configmap", "of-before", "-p", json.dumps({"data": {"word": str(number)}})):
                self.written.append(str(number))
            if self.over.wait(1):
                return

    def _watches(self):
        rounds = 0  # after the end, for what was written last
        for node in itertools.cycle(self.cluster.nodes):
            rounds += self.over.is_set()
            path = f"{CONFIGMAPS}?watch=1&fieldSelector=metadata.name=of-before&resourceVersion={self.version}&timeoutSeconds=3"
            for event in map(json.loads, self._kubectl(node, "get", "--raw", path).splitlines()):
                if event["type"] == "ERROR":  # one that has just started knows no earlier changes
                    self.version = ""
                else:
                    self.version = event["object"]["metadata"]["resourceVersion"]
                    self.watched.append(event["object"]["data"]["word"])
            if rounds > len(self.cluster.nodes):
                return


def issuer_of(token):
    payload = token.split(".")[1]
    return json.loads(base64.urlsafe_b64decode(payload + "=" * (-len(payload) % 4)))["iss"]


def test_tokens_an_object_and_a_watch_of_before_survive_another_issuer(disposable):
    cluster = disposable
    cluster.kubectl("apply", "-f", "-", input=yaml.safe_dump_all(OF_BEFORE))
    secret = ["get", "secret", "of-before", "-o", "jsonpath={.data.token}"]
    forever = base64.b64decode(cluster.wait_for("a token in a Secret", lambda: cluster.kubectl(*secret).stdout)).decode()
    bound = cluster.kubectl("create", "token", "default", f"--audience={ISSUER}", "--duration=2h").stdout.strip()
    tokens = [cluster.token(), bound, forever]
    version = json.loads(cluster.kubectl("get", "configmap", "of-before", "-o", "json").stdout)["metadata"]["resourceVersion"]
    node = cluster.nodes[0]
    cluster.pillar({**issuers(NEW, ISSUER), **SHORT_REHEARSAL})
    (failure,) = cluster.apply(sls=PREFLIGHT, target=node.name)[node.name].failures
    assert f"({NEW}) is not known to controller-2, controller-3 yet" in failure
    assert "run `salt-run k8s_rollout.rotate_issuer`" in failure

    with Clients(cluster, tokens, version) as clients:
        done = cluster.orchestrate(sls=["k8s_rollout.rotate_issuer"])
    assert done.returncode == 0
    assert clients.refused == []
    assert clients.made > len(cluster.nodes)
    assert clients.watched == sorted(clients.watched, key=int), "never back to an earlier state"
    assert clients.watched[-1] == clients.written[-1]
    for one in cluster.nodes:
        lines = [line.strip(" \\") for line in one.exec(["cat", f"{HOME}/live/start"]).stdout.splitlines()]
        assert [line for line in lines if "issuer" in line] == [f"--service-account-issuer={name}" for name in (NEW, ISSUER)]
        signed = cluster.token("default", "--server", f"https://{one.address}:6443")
        assert issuer_of(signed) == NEW
        assert [statuses(cluster, token) for token in (signed, *tokens)] == [[403] * 3] * 4

    cluster.pillar(None)
    (failure,) = cluster.apply(sls=PREFLIGHT, target=node.name)[node.name].failures
    assert f"issuer {NEW} is live and not declared any more" in failure
    assert once("issuers").removeprefix("pillar=") in failure
