"""The functions that print settings show no password, while the SLS get the real values."""

import json

import pytest

WORD = "hunter2"
LAYER = {
    "backups": {"schedule": "02:00", "command": f'curl -u me:{WORD} -T "$1" ftp://example.com/'},
    "unit": {"Service": {"Environment": {"HTTPS_PROXY": f"http://me:{WORD}@proxy:3128", "PLAIN": WORD}}},
    "apiserver": {
        "settings": {"service-account-jwks-uri": f"https://me:{WORD}@login.example.com", "some-client-secret": WORD, "v": 3},
        "files": {"tokens.csv": {"text": f"{WORD},admin,1"}, "hook.yaml": {"yaml": {"users": [{"user": {"token": WORD}}]}}},
        "unit": {"Service": {"ExecStartPre": f"/usr/bin/login-to {WORD}"}},
    },
    "worker": {
        "containerd": {"plugins": {"registry": {"password": WORD}}},
        "files": {"extra.env": f"WORD={WORD}", "kubelet.yaml": {"staticPodURLHeader": {"X-Login": [WORD]}}},
    },
    "objects": {
        "login": {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "a", "namespace": "b"}, "stringData": {"x": WORD}}
    },
}


@pytest.fixture
def controller(minion, declared):
    one = minion({"kubernetes_controller": {**declared, **LAYER}})
    one.fake("network.interfaces", return_value={"tap0": {"up": True, "inet": [{"address": "10.8.0.101"}]}})
    return one


def test_load_masks_passwords_and_shows_the_rest(controller):
    config = controller.modules["k8s_config.load"]()
    assert "errors" not in config, config["errors"]
    assert WORD not in json.dumps(config)
    settings = config["components"]["kube-apiserver"]["settings"]
    assert (settings["v"], settings["service-account-jwks-uri"]) == ("3", "https://(masked)@login.example.com")
    assert (config["backups"]["schedule"], config["objects"]["login"]["kind"]) == ("02:00", "Secret")


def test_real_values_reach_an_sls_but_no_job_result(controller):
    assert controller.modules["k8s_config.declared"]()["backups"]["command"] == LAYER["backups"]["command"]
    assert WORD not in json.dumps(controller.modules["k8s_config.declared"](__pub_jid="20270101000000000000"))
