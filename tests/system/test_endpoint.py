"""The address that the controllers share: who has it, what clients notice of a rollout, and of a death."""

import concurrent.futures
import contextlib
import json
import shutil
import subprocess
import sys
import threading
import time

import pytest
from kclab import packages
from salt.exceptions import CommandExecutionError

from k8s_core.machine.rollout import balancer
from tests.support import ROOT
from tests.support.nodes import advice, vrrp
from tests.support.nodes.variants import SHORT_REHEARSAL, UNREHEARSED, merge

ADDRESS, PKI = "10.8.0.100", "srv/kubernetes_controller/pki/admin"
DECLARED = {"managed": True, "address": ADDRESS}
HOME, TEMPLATES = "/var/lib/kubernetes/endpoint", "kubernetes_controller/files/endpoint"
STATE = "HAProxy and keepalived run as declared"
UNITS = ("kubernetes-haproxy", "kubernetes-keepalived")


@pytest.fixture(scope="module")
def endpoint(disposable_shared):
    """A cluster whose controllers share an address."""
    packages.offer(disposable_shared.lab, ["haproxy", "keepalived"])
    disposable_shared.pillar({"endpoint": DECLARED, **UNREHEARSED})
    done = disposable_shared.orchestrate()
    assert done.returncode == 0, done.stdout[-3000:]
    return disposable_shared


def holders(cluster):
    """Return the nodes that have the address."""
    asked = ["ip", "-o", "address", "show", "to", ADDRESS]
    return [node for node in cluster.nodes if node.pid and node.exec(asked).stdout]


@contextlib.contextmanager
def asked(cluster, timeout_s):
    """Ask at the address meanwhile, each time for so long; the dictionary gets what ``endpoint_client`` found."""
    files = [cluster.lab.master.root / PKI / name for name in ("kubernetes-ca.crt", "admin.crt", "admin.key")]
    inside = ["nsenter", f"--net=/run/netns/{cluster.lab.netns}", sys.executable, ROOT / "tests/support/nodes/endpoint_client.py"]
    command, found = [*inside, ADDRESS, str(timeout_s), *files], {}
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as client:
        try:
            yield found
        finally:
            found.update(json.loads(client.communicate()[0]))
            print(found)


@contextlib.contextmanager
def watched(cluster):
    """Look twice a second who has the address; the list gets each moment at which several machines had it."""
    several, stop = [], threading.Event()

    def look():
        while not stop.wait(0.5):
            names = [node.name for node in holders(cluster)]
            if len(names) > 1 and names == [node.name for node in holders(cluster)]:  # it did not move while they were asked
                several.append([time.strftime("%H:%M:%S"), *names])

    thread = threading.Thread(target=look)
    thread.start()
    try:
        yield several
    finally:
        stop.set()
        thread.join()


def test_one_controller_has_the_address_and_everybody_is_served_there(endpoint):
    (holder,) = holders(endpoint)
    server = endpoint.kubectl("config", "view", "-o", "jsonpath={.clusters[0].cluster.server}").stdout
    assert server == f"https://{ADDRESS}:6443"
    assert endpoint.kubectl("get", "--raw", "/readyz").stdout == "ok"
    status, table = endpoint.health()
    assert status == 0
    for node in endpoint.nodes:
        here = "  this controller has it" * (node.name == holder.name)
        assert table[node.name]["endpoint"] == f"ok  https://{ADDRESS}:6443{here}"
        states = node.exec(["systemctl", "is-enabled", "haproxy", "keepalived", *UNITS], check=False).stdout.split()
        assert states == ["masked", "masked", "enabled", "enabled"]
        journal = node.exec(["journalctl", "-u", "haproxy", "-u", "keepalived", "-o", "cat"]).stdout
        assert "Started" not in journal, "what the packages would run by themselves never ran"


def test_a_second_run_changes_nothing(endpoint):
    for minion, answer in endpoint.apply().items():
        assert answer.ok, (minion, answer.failures)
        assert not answer.changes, minion


def test_renewal_keeps_an_edit_of_the_load_balancer_and_a_deploy_replaces_it(endpoint):
    node, path = endpoint.nodes[0], f"{HOME}/live/haproxy.conf"
    node.exec(["sed", "-i", "1i # edited", path])
    assert endpoint.orchestrate(sls=["k8s_rollout.renew"]).returncode == 0
    assert [note for note in advice.status(endpoint)["status"]["notes"] if note.startswith(f"{node.name}: {HOME}/live/")]
    assert "# edited" in node.exec(["cat", path]).stdout
    assert endpoint.orchestrate().returncode == 0
    assert "# edited" not in node.exec(["cat", path]).stdout


@pytest.fixture
def check(endpoint, node, disk, components):
    """Return a function: the result of a program's own check of the configuration that the core writes for it."""
    api, controller = components(binaries=False)["kube-apiserver"], endpoint.nodes[0]

    def run(program, minion, interface="tap0", network="10.8.0."):
        words = {"id": minion, "controllers": {minion: f"{network}1", "other": f"{network}2"}, "peers": [f"{network}2"]}
        words |= {"interface": interface, "address": f"{network}100", "port": 8443, "api_port": 6443}
        name = f"{program}.conf"
        controller.write(f"/root/{name}", node.run(balancer.contents, api, words)[name].text)
        options = balancer.CHECKS[program]
        return controller.exec([program, *options, f"/root/{name}"], check=False)

    return run


@pytest.mark.parametrize("program", ["haproxy", "keepalived"])
@pytest.mark.parametrize(("minion", "network"), [("#1", "10.8.0."), ('!a"b', "fd00::"), ("{é}$a'", "10.8.0."), ("}", "10.8.0.")])
def test_any_minion_id_is_accepted(check, program, minion, network):
    result = check(program, minion, network=network)
    assert result.returncode == 0, result.stderr


@pytest.mark.parametrize("interface", ["a#b", "!a", "a{b}", "{a", "a'b", "a$b", "a\\b"])
def test_keepalived_looks_for_the_whole_name_of_an_interface(check, interface):
    assert f"interface {interface} " in check("keepalived", "controller-1", interface).stderr


def test_an_interface_that_keepalived_cannot_read_is_refused(check):
    with pytest.raises(CommandExecutionError, match="kubernetes_controller:interface: keepalived cannot read"):
        check("haproxy", "controller-1", 'a"b')


def test_a_rollout_fails_no_request_at_the_address_and_leaves_it_where_it_is(endpoint):
    (before,) = holders(endpoint)
    endpoint.pillar({"endpoint": DECLARED, "apiserver": {"settings": {"v": 1}}, **SHORT_REHEARSAL})
    with asked(endpoint, timeout_s=10) as found:
        done = endpoint.orchestrate()
    assert done.returncode == 0, done.stdout[-3000:]
    assert found["answered"] > 500
    assert found["failed"] == []
    assert [node.name for node in holders(endpoint)] == [before.name]


def holder_metric(cluster, node):
    lines = cluster.salt("k8s_health.metrics", target=node.name)[node.name].splitlines()
    (line,) = [line for line in lines if line.startswith(f'kubernetes_controller_endpoint_holders{{address="{ADDRESS}"}}')]
    return int(line.split()[1])


def test_filtered_vrrp_fails_rollout_and_health(endpoint):
    first, second, third = endpoint.nodes
    try:
        for node in endpoint.nodes:
            vrrp.block(node)
        endpoint.wait_for("three holders", lambda: len(holders(endpoint)) == 3)
        result = endpoint.orchestrate(sls=["k8s_rollout.deploy"])
        assert result.returncode == 1
        assert "IP protocol 112" in " ".join(result.stdout.split())
        assert holder_metric(endpoint, first) == 3

        vrrp.allow(first)
        vrrp.allow(second)
        endpoint.wait_for("two holders", lambda: [node.name for node in holders(endpoint)] == [first.name, third.name])
        status, table = endpoint.health(tries=1)
        assert status == 1
        assert all("has 2 holders" in table[node.name]["endpoint"] for node in endpoint.nodes), table
        (failure,) = endpoint.apply(sls="kubernetes_controller.health", target=second.name)[second.name].failures
        assert f"{first.name}, {third.name}" in failure
    finally:
        for node in endpoint.nodes:
            vrrp.allow(node)
    assert endpoint.health()[0] == 0
    assert holder_metric(endpoint, second) == 1


def test_no_holder_fails_health(endpoint):
    node = endpoint.nodes[0]
    try:
        for controller in endpoint.nodes:
            controller.exec(["systemctl", "stop", UNITS[1]])
        status, table = endpoint.health(node.name, tries=1)
        assert status == 1
        assert f"{ADDRESS} has no holder" in table[node.name]["endpoint"]
        assert holder_metric(endpoint, node) == 0
    finally:
        for controller in endpoint.nodes:
            controller.exec(["systemctl", "start", UNITS[1]])
    assert endpoint.health()[0] == 0


def test_handover_raises_no_alarm(endpoint):
    """The address moves again and again while a controller checks its health."""
    observer = endpoint.nodes[2]
    with concurrent.futures.ThreadPoolExecutor() as pool:
        checks = pool.submit(lambda: [endpoint.health(observer.name, tries=1)[1][observer.name]["endpoint"] for _ in range(3)])
        while not checks.done():
            for node in holders(endpoint):
                node.exec(["systemctl", "restart", UNITS[1]])
            time.sleep(4)
    assert [answer.split()[0] for answer in checks.result()] == ["ok"] * 3, checks.result()


@pytest.fixture
def edit(endpoint):
    """Return a function that lays a changed template over the formula's, as an operator does; afterwards they are gone."""

    def lay(name, old, new):
        text = (ROOT / TEMPLATES / name).read_text()
        assert old in text
        endpoint.lab.master.write(f"/srv/salt/{TEMPLATES}/{name}", text.replace(old, new))

    yield lay
    shutil.rmtree(endpoint.lab.master.root / "srv/salt" / TEMPLATES)
    assert all(answer.ok for answer in endpoint.apply(sls="kubernetes_controller.endpoint").values())


def applied(cluster, node, *words):
    return cluster.apply(*words, sls="kubernetes_controller.endpoint", target=node.name)[node.name]


def running(node):
    """Return the live and the good generation, and the main processes."""
    links = node.exec(["readlink", f"{HOME}/live", f"{HOME}/good"]).stdout.split()
    return links, node.exec(["systemctl", "show", "--value", "-p", "MainPID", *UNITS]).stdout.split()


def test_new_configurations_are_reloaded_as_a_test_run_said_and_no_request_fails(endpoint, edit):
    (holder,) = holders(endpoint)
    links, pids = running(holder)
    edit("haproxy.conf", "timeout client 1h", "timeout client 2h")
    edit(
        "keepalived.conf",
        "    virtual_ipaddress {",
        "    virtual_routes {\n blackhole 192.0.2.7 no_track\n }\n    virtual_ipaddress {",
    )
    planned = applied(endpoint, holder, "test=True")
    assert planned.ok, planned.failures
    assert planned.changes[STATE]["process"] == "reload haproxy, reload keepalived"
    assert running(holder) == (links, pids)
    with asked(endpoint, timeout_s=10) as found:
        done = applied(endpoint, holder)
    assert (done.failures, done.changes, found["failed"]) == ([], planned.changes, [])
    assert running(holder) == ([f"generations/{done.changes[STATE]['generation']['new']}"] * 2, pids)
    assert "blackhole 192.0.2.7" in holder.exec(["ip", "route"]).stdout, "keepalived follows the link"
    holder.exec(["ln", "-sfn", links[1], f"{HOME}/good"])  # as if the run had been killed before its gate
    assert applied(endpoint, holder).changes[STATE]["generation"] == done.changes[STATE]["generation"]


def test_a_configuration_that_its_program_rejects_is_never_live(endpoint, edit):
    node = endpoint.nodes[0]
    before = running(node)
    for program, old, test in (("keepalived", "nopreempt", True), ("haproxy", "mode tcp", False)):
        edit(f"{program}.conf", old, "nonsense")
        (said,) = applied(endpoint, node, f"test={test}").failures
        assert said.startswith(f"endpoint: {program} rejects its configuration: ")
        assert "nonsense" in said
    assert running(node) == before


@pytest.mark.parametrize(
    ("name", "old", "new", "why"),
    [
        ("haproxy.conf", "frontend kubernetes", "frontend kubernetes\n    bind 192.0.2.7:1", "cannot bind socket"),
        ("haproxy.conf", "{{ api_port }}", "1", "https://127.0.0.1:6443: "),
        ("kubernetes-keepalived.service", "--vrrp ", "--nope ", "kubernetes-keepalived"),
    ],
    ids=["the reload fails", "it leads nowhere", "a program ends"],
)
def test_the_good_generation_comes_back_if_the_gate_fails(endpoint, edit, name, old, new, why):
    (holder,) = holders(endpoint)
    links, _ = running(holder)
    edit(name, old, new)
    (said,) = applied(endpoint, holder).failures
    assert [words for words in ("did not pass its gate", why, "which serves") if words not in said] == [], said
    assert running(holder)[0] == links
    assert endpoint.kubectl("get", "--raw", "/readyz").stdout == "ok"
    (said,) = applied(endpoint, holder).failures
    assert f"`salt {holder.name} k8s_component.retry endpoint`" in said
    assert len(endpoint.salt("k8s_component.retry", "endpoint", target=holder.name)[holder.name]) == 1


def taken_over(cluster, holder):
    """Wait until another controller has the address, and clients are served there."""
    cluster.wait_for("another holder", lambda: {node.name for node in holders(cluster)} - {holder.name})
    cluster.wait_for("an answer", lambda: cluster.kubectl("get", "--raw", "/readyz", check=False).stdout == "ok")


def test_another_controller_takes_the_address_when_its_load_balancer_dies(endpoint):
    (holder,) = holders(endpoint)
    with asked(endpoint, timeout_s=0.5) as found:
        time.sleep(2)
        holder.exec(["systemctl", "kill", "--signal=KILL", UNITS[0]])
        taken_over(endpoint, holder)
    print(f"The longest pause was {found['longest_s']} s.")
    endpoint.wait_for("the units", lambda: not holder.exec(["systemctl", "is-active", *UNITS], check=False).returncode)
    assert holder.name not in [node.name for node in holders(endpoint)], "it does not come back by itself"


def test_another_controller_takes_the_address_when_its_node_dies(endpoint):
    (holder,) = holders(endpoint)
    with asked(endpoint, timeout_s=0.5) as found:
        time.sleep(2)
        holder.disconnect()
        holder.kill()
        taken_over(endpoint, holder)
    holder.connect()
    endpoint.lab.boot()
    print(f"The longest pause was {found['longest_s']} s.")
    endpoint.wait_for("health", lambda: endpoint.health()[0] == 0)
    (other,) = holders(endpoint)
    assert other.name != holder.name


@pytest.mark.parametrize(
    ("address", "sentence"),
    [
        ("10.8.0.10", "10.8.0.10 belongs to a machine that is not a controller"),
        ("192.0.2.1", "192.0.2.1 is not in a network of tap0"),
    ],
)
def test_an_address_that_cannot_be_shared_is_refused_before_anything_is_touched(endpoint, address, sentence):
    endpoint.pillar({"endpoint": {"managed": True, "address": address}})
    for answer in endpoint.apply("test=True", sls="kubernetes_controller.preflight").values():
        assert any(f"kubernetes_controller:endpoint:address: {sentence}" in failure for failure in answer.failures)
    endpoint.pillar({"endpoint": DECLARED})


def roll_out(cluster, declared, remove=None):
    cluster.pillar(merge(UNREHEARSED, declared))
    done = cluster.orchestrate(*([f"pillar={json.dumps({'remove': remove.name})}"] if remove else []))
    assert done.returncode == 0, done.stdout[-3000:]


def test_controller_removed_while_off_takes_no_address_and_can_rejoin(endpoint):
    (gone,) = holders(endpoint)
    gone.disconnect()
    gone.kill()
    roll_out(endpoint, {"endpoint": DECLARED, "controllers": {gone.name: None}}, remove=gone)
    gone.connect()
    endpoint.lab.boot()  # in its first second it has the address still, as no dead machine has: the lab kept its network
    with watched(endpoint) as several:
        asked_for = ["systemctl", "is-active", UNITS[1]]
        endpoint.wait_for("its keepalived", lambda: not gone.exec(asked_for, check=False).returncode)
        time.sleep(10)
        (holder,) = holders(endpoint)
        assert holder.name != gone.name
        answer = endpoint.apply(sls="kubernetes_controller.clean", target=gone.name)[gone.name]
        assert answer.ok, answer.failures
        with asked(endpoint, timeout_s=10) as requests:
            roll_out(endpoint, {"endpoint": DECLARED})
    assert (several, requests["failed"], len(holders(endpoint))) == ([], [], 1)


def test_the_holder_leaves_and_then_the_address_is_given_up(endpoint):
    """It comes last, as it ends what the other tests need."""
    (gone,) = holders(endpoint)
    without = {"controllers": {gone.name: None}}
    with watched(endpoint) as several, asked(endpoint, timeout_s=10) as requests:
        roll_out(endpoint, {"endpoint": DECLARED, **without}, remove=gone)
    assert (several, len(holders(endpoint))) == ([], 1)
    # What is under way when the address moves ends with the connection; clients ask again.
    assert len(requests["failed"]) <= 1, requests

    roll_out(endpoint, {"rollout": {"ignore": ["plain-mirror", "names"]}, **without})
    for node in (node for node in endpoint.nodes if node.name != gone.name):
        assert node.exec(["systemctl", "is-active", *UNITS], check=False).stdout.split() == ["inactive"] * 2
    assert holders(endpoint) == []
