"""Rollouts, as an operator starts them: a line for each step while it runs, and a table at the end."""

import os
import sys
from typing import Annotated, Any

BESIDE = os.path.join(os.path.dirname(os.path.dirname(os.path.realpath(__file__))), "_utils")
if BESIDE not in sys.path:  # Salt tells nobody of it, and a master that was never synced has the core there only
    sys.path.insert(0, BESIDE)

import k8s_core

k8s_core.renew(__file__)
from k8s_core.errors import log_ignored
from k8s_core.master import commands
from k8s_core.master.backup import catalog
from k8s_core.master.declaration import RECORD_DIR, Declaration
from k8s_core.master.pki import admin
from k8s_core.master.report import page, store, summary
from k8s_core.master.report import plan as planned
from k8s_core.master.runner import Runner
from k8s_core.master.workflows import fleet as several
from k8s_core.model import arguments, request
from k8s_core.model.arguments import (
    Address,
    Identity,
    Name,
    Names,
    OptionalName,
    OptionalNames,
    Overrides,
    PastTime,
    Seconds,
    Switch,
    Test,
    Until,
    Url,
)
from k8s_core.model.config import clusters
from k8s_core.model.record import Record
from k8s_core.model.request import Request, User, Worker, Workflow
from k8s_core.system import rendering
from k8s_core.system.loader import __context__, __opts__, __salt__
from k8s_core.system.pki.kubeconfig import EMERGENCY

RUNNER = Runner("k8s_rollout", __opts__, __context__, __salt__)
Count = Annotated[int, arguments.integer(1, 1000)]
Days = Annotated[int, arguments.integer(1, 30)]  # nobody can revoke the certificate
Token = Annotated[str | None, lambda value: None if value is False else arguments.text(value)]


def _no_test_run(value: object) -> bool:
    if arguments.boolean(value):
        raise ValueError("no test run (without confirm, restore only tries the snapshot)")
    return False


@RUNNER.command(former_order=("pillar", "test"))
def deploy(
    cluster: OptionalName = None,
    pillar: Overrides = None,
    test: Test = None,
    saltenv: OptionalName = None,
    pillarenv: OptionalName = None,
) -> Record:
    """
    Roll the control plane out, with a line for each node and step as it happens and a table at the end.

    cluster
        Its name. Needed only if the master has several (docs/multi-cluster.md); all commands take ``cluster=NAME`` then.
    pillar
        Pillar values for this run (dict), as for ``state.orchestrate``.
    test
        True: say what would change, and change nothing. False: change also minions that have ``test: True``.
    saltenv, pillarenv
        The environments of the formula and of the pillar, for the master and the controllers (default: each machine's own).

    ``state.orchestrate kubernetes_controller.orchestrate.deploy`` does the same. Returns the record, which is also left as JSON
    below ``rollout:record_dir`` on the master; ``--out=json`` prints it on standard output, and the lines go to
    standard error then. It has each certificate of controllers and master with its days left. The exit status is 1 when the
    rollout failed or was stopped.

    Ctrl-C stops the rollout after the current step, which the nodes complete. A closed terminal does not.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.deploy
        salt-run k8s_rollout.deploy test=True
        salt-run k8s_rollout.deploy pillar='{"kubernetes_controller": {"rollout": {"adopt": true}}}'
    """
    return _run(Workflow.DEPLOY, cluster, pillar, test, saltenv, pillarenv)


@RUNNER.command()
def fleet(
    names: Names = "all",
    at_once: Count = 1,
    pillar: Overrides = None,
    test: Test = None,
    saltenv: OptionalName = None,
    pillarenv: OptionalName = None,
) -> Record:
    """
    Roll several clusters out, and begin with no other one after the first failure. There is a line for each.

    names
        Of clusters, in their order (list, or joined by commas; default: all, as the master's pillar has them).
    at_once
        How many are rolled out at the same time (default 1).
    pillar, test, saltenv, pillarenv
        See ``deploy``.

    Returns a sentence for each. ``k8s_rollout.last NAME`` shows more. The exit status is 1 if one failed or was not begun.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.fleet
        salt-run k8s_rollout.fleet staging,prod-eu,prod-us at_once=2
    """
    return RUNNER.answer(several.deploy(names, at_once, *_prepare(Workflow.DEPLOY, None, pillar, test, saltenv, pillarenv)))


@RUNNER.command()
def plan(
    cluster: OptionalName = None, pillar: Overrides = None, saltenv: OptionalName = None, pillarenv: OptionalName = None
) -> Record:
    """
    Show what a rollout would do, without changing anything: what differs, why a component reloads or restarts, and in which
    order.

    cluster, pillar, saltenv, pillarenv
        See ``deploy``.

    It is a test run of ``deploy``. The plan alone is on standard output, the lines of the run are on standard error, and the
    record is kept as that of a rollout. The exit status is 0 if there is nothing to do, 2 if something would change, and 1 if the
    rollout would be refused.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.plan
        salt-run k8s_rollout.plan 2>/dev/null >plan.txt
    """
    wanted, declaration = _prepare(Workflow.DEPLOY, cluster, pillar, True, saltenv, pillarenv)

    def text(record: Record) -> str:
        durations = store.durations(declaration.record_dir(wanted.cluster)) if record["rows"] else {}
        return planned.text(record, durations, planned.command(wanted))

    record = commands.run(wanted, declaration, "plan", text)
    record["retcode"] = planned.status(record)
    return RUNNER.answer(record)


@RUNNER.command(former_order=("force", "pillar", "test"))
def renew(
    cluster: OptionalName = None,
    force: Switch = False,
    pillar: Overrides = None,
    test: Test = None,
    saltenv: OptionalName = None,
    pillarenv: OptionalName = None,
) -> Record:
    """
    Renew the certificates that are due, and roll them out.

    force
        True: all leaf certificates, due or not (default False).
    cluster, pillar, test, saltenv, pillarenv
        See ``deploy``, as for all that is printed and kept.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.renew
        salt-run k8s_rollout.renew force=True
    """
    return _run(Workflow.RENEW, cluster, pillar, test, saltenv, pillarenv, force=force)


@RUNNER.command(former_order=("authority", "until", "pillar", "test"))
def rotate_ca(
    authority: Names,
    until: Until = None,
    overlap: Switch = True,
    confirm: Switch = False,
    cluster: OptionalName = None,
    pillar: Overrides = None,
    test: Test = None,
    ignore_pods: Switch = False,
    saltenv: OptionalName = None,
    pillarenv: OptionalName = None,
) -> Record:
    """
    Replace managed CAs: the next one is trusted everywhere, then it signs, then the former is dropped; three rollouts.

    authority
        ``kubernetes``, ``signer``, ``etcd``, ``front-proxy``, a list of them, or ``all``.
    until
        The last step to take now: ``trust`` or ``sign`` (default: to the end). Called again, it goes on from there,
        as it does after a kill.
    overlap
        False: the former CA is trusted nowhere as soon as the new one signs, for one that has expired, is lost or stolen. All
        controllers stop and start together, and whoever has a certificate of the former one is refused.
    confirm
        True: do that. Without it a run with ``overlap=False`` says what would end, changes nothing, and fails.
    cluster, pillar, test, saltenv, pillarenv
        See ``deploy``, as for all that is printed and kept.
    ignore_pods
        True: drop the former CA or key at once, although running pods may still depend on it (default False).

    While pods depend on the former ``kubernetes`` CA, the rotation pauses at ``sign`` with exit status 3 and names them. Restart
    them, and run the same command again.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.rotate_ca kubernetes
        salt-run k8s_rollout.rotate_ca '["signer", "etcd"]' until=sign
        salt-run k8s_rollout.rotate_ca kubernetes overlap=False confirm=True
    """
    options = {"until": until, "overlap": overlap, "confirm": confirm, "ignore_pods": ignore_pods}
    return _run(Workflow.ROTATE_CA, cluster, pillar, test, saltenv, pillarenv, authority=authority, **options)


@RUNNER.command(former_order=("until", "pillar", "test"))
def rotate_service_account(
    cluster: OptionalName = None,
    until: Until = None,
    overlap: Switch = True,
    confirm: Switch = False,
    pillar: Overrides = None,
    test: Test = None,
    ignore_pods: Switch = False,
    saltenv: OptionalName = None,
    pillarenv: OptionalName = None,
) -> Record:
    """
    Replace the key pair of service-account tokens: the next key is accepted everywhere, then it signs, then the former goes.

    cluster, until, overlap, confirm, pillar, test, ignore_pods, saltenv, pillarenv
        See ``rotate_ca``.

    While pods have tokens of the former key, the rotation pauses at ``sign`` with exit status 3, and says until when. Then run
    the same command again.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.rotate_service_account
    """
    options = {"until": until, "overlap": overlap, "confirm": confirm, "ignore_pods": ignore_pods}
    return _run(Workflow.ROTATE_SERVICE_ACCOUNT, cluster, pillar, test, saltenv, pillarenv, **options)


@RUNNER.command()
def rotate_issuer(
    cluster: OptionalName = None,
    pillar: Overrides = None,
    test: Test = None,
    saltenv: OptionalName = None,
    pillarenv: OptionalName = None,
) -> Record:
    """
    Exchange the issuer of service-account tokens: first all API servers accept the declared one, then it signs.

    cluster, pillar, test, saltenv, pillarenv
        See ``deploy``, as for all that is printed and kept.

    List the former issuer behind the new one in ``apiserver:settings:service-account-issuer``: it is accepted until you take it
    out. Each step is a rollout.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.rotate_issuer
    """
    return _run(Workflow.ROTATE_ISSUER, cluster, pillar, test, saltenv, pillarenv)


@RUNNER.command(former_order=("pillar", "test"))
def rotate_encryption(
    cluster: OptionalName = None,
    pillar: Overrides = None,
    test: Test = None,
    saltenv: OptionalName = None,
    pillarenv: OptionalName = None,
) -> Record:
    """
    Re-encrypt stored objects with the declared encryption keys.

    cluster, pillar, test, saltenv, pillarenv
        See ``deploy``, as for all that is printed and kept.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.rotate_encryption
    """
    return _run(Workflow.ROTATE_ENCRYPTION, cluster, pillar, test, saltenv, pillarenv)


@RUNNER.command()
def defragment(
    cluster: OptionalName = None,
    pillar: Overrides = None,
    test: Test = None,
    saltenv: OptionalName = None,
    pillarenv: OptionalName = None,
) -> Record:
    """
    Let each member of etcd give back the room that its data do not use, one after another, the leader last.

    cluster, pillar, test, saltenv, pillarenv
        See ``deploy``, as for all that is printed and kept.

    A full etcd gives up former versions of its objects first, and takes writes again at the end. Each member answers nobody while
    it is defragmented.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.defragment
        salt-run k8s_rollout.defragment test=True
    """
    return _run(Workflow.DEFRAGMENT, cluster, pillar, test, saltenv, pillarenv)


@RUNNER.command()
def evict(
    minion: Name,
    confirm: Switch = False,
    since: PastTime = "",
    cluster: OptionalName = None,
    pillar: Overrides = None,
    test: Test = None,
    saltenv: OptionalName = None,
    pillarenv: OptionalName = None,
) -> Record:
    """
    Lock out an attacker who was root on a controller or a worker. No key of the cluster that he had is of use to him afterwards.

    minion
        Its id, or the name of a worker. Take a controller out of ``kubernetes_controller:controllers`` first.
    confirm
        True: do it. Without it the run says what would happen, changes nothing, and fails.
    since
        For the list at the end: only what was made or changed at this moment (UTC) or later, such as ``2026-12-17``.
    cluster, pillar, test, saltenv, pillarenv
        See ``deploy``, as for all that is printed and kept.

    The master rejects its Salt key, its member leaves etcd, and all CAs and keys that it had (of a worker, the CAs ``kubernetes``
    and ``signer``) are exchanged without overlap, at once: all controllers stop and start together. At the end there is a list of
    what gives power over the cluster, for you to review. Killed anywhere, the same command goes on.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.evict controller-2
        salt-run k8s_rollout.evict controller-2 confirm=True since=2026-12-17
    """
    return _run(Workflow.EVICT, cluster, pillar, test, saltenv, pillarenv, evict=minion, confirm=confirm, since=since)


@RUNNER.command()
def worker(
    name: Name,
    address: Address,
    server: Url = "",
    cluster: OptionalName = None,
    pillar: Overrides = None,
    test: Test = None,
    saltenv: OptionalName = None,
    pillarenv: OptionalName = None,
) -> Record:
    """
    Make what a machine needs to join as a worker, in one directory of the master, and say what goes where.

    name
        Its name as a node; of a minion its id.
    address
        Its IP address, at which API servers reach its kubelet.
    server
        URL at which it finds the API servers (default: ``endpoint``; without one the first controller).
    cluster, pillar, test, saltenv, pillarenv
        See ``deploy``.

    Its certificate is renewed with those of the controllers. docs/workers.md tells the rest.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.worker worker-1 10.8.0.201
        salt-run k8s_rollout.worker worker-1 10.8.0.201 server=https://127.0.0.1:6443
    """

    def guide(record: Record) -> str:
        joins = record["result"] == "ok" and not record["test"]
        return "\n\n".join([*record["warnings"], record["summary"]]) if joins else summary.summary(record)

    prepared = _prepare(Workflow.WORKER, cluster, pillar, test, saltenv, pillarenv, worker=Worker(name, address, server))
    return RUNNER.answer(commands.run(*prepared, answer=guide))


@RUNNER.command()
def backup(
    cluster: OptionalName = None,
    pillar: Overrides = None,
    test: Test = None,
    saltenv: OptionalName = None,
    pillarenv: OptionalName = None,
) -> Record:
    """
    Make a backup: one file with a verified snapshot of etcd, the master's certificates and keys, the pillar, and the releases.

    cluster, pillar, test, saltenv, pillarenv
        See ``deploy``, as for all that is printed and kept.

    It is written to ``backups:sets``, encrypted for ``backups:recipients``, and copied to ``backups:destination``. Old ones are
    pruned. Without recipients it is not encrypted, and whoever has it controls the cluster. The same command resumes an
    interrupted transfer.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.backup
    """
    return _run(Workflow.BACKUP, cluster, pillar, test, saltenv, pillarenv)


@RUNNER.command()
def backups(
    cluster: OptionalName = None, pillar: Overrides = None, saltenv: OptionalName = None, pillarenv: OptionalName = None
) -> Record:
    """
    List the backups on the master, at the destination and on the controllers: age, size, revision, release, and last drill.

    cluster, pillar, saltenv, pillarenv
        See ``deploy``.

    ``--out=json`` has each copy in ``backups``. The exit status is 1 if a place could not be listed.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.backups
    """
    return RUNNER.answer(commands.query(*_prepare(Workflow.BACKUPS, cluster, pillar, True, saltenv, pillarenv)))


@RUNNER.command()
def drill(
    file: OptionalName = None,
    identity: Identity = "",
    signer: Name = "",
    cluster: OptionalName = None,
    pillar: Overrides = None,
    test: Test = None,
    saltenv: OptionalName = None,
    pillarenv: OptionalName = None,
) -> Record:
    """
    Prove a backup: an API server starts on it in a controller's sandbox, with the keys in the file, and reads all encrypted data.

    file
        A name from ``backups``, or a path on the master (default: the newest complete one, from the destination if possible).
    identity, signer
        See ``restore``. The identity does not leave the master.
    cluster, pillar, test, saltenv, pillarenv
        See ``deploy``, as for all that is printed and kept.

    Nothing that serves is touched. The exit status is 1 if the backup fails.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.drill identity=/srv/kubernetes_controller/backup.key
    """
    source = {"file": catalog.as_source(file)} if file else {}
    return _run(Workflow.DRILL, cluster, pillar, test, saltenv, pillarenv, source=source, identity=identity, signer=signer)


@RUNNER.command()
def unpack(
    file: Name,
    directory: Name,
    identity: Identity = "",
    signer: Name = "",
    saltenv: OptionalName = None,
    pillarenv: OptionalName = None,
) -> str | Record:
    """
    Verify a backup and write its ``pillar.sls``, ``pki/``, ``etcd.db.gz`` and ``facts.json`` to a directory, for a new master.

    file
        Path of the backup.
    directory
        Where to put them; it must not exist. Remove it afterwards, because it has the keys of the cluster.
    identity, signer
        See ``restore``.
    saltenv, pillarenv
        Have no effect: this reads neither the pillar nor the formula's defaults.

    Returns the directory.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.unpack kubernetes-20261217T020000Z.tar.age /srv/kubernetes_controller/unpacked identity=backup.key
    """
    try:
        catalog.unpack(os.path.abspath(file), os.path.abspath(directory), identity, signer)
    except OSError as exc:
        return RUNNER.failed(f"{exc.filename or directory}: {exc.strerror}")
    return os.path.abspath(directory)


@RUNNER.command(extra={"from": arguments.text, "test": _no_test_run})
def restore(
    file: OptionalName = None,
    confirm: Token = None,
    former: OptionalName = None,
    cluster: OptionalName = None,
    pillar: Overrides = None,
    saltenv: OptionalName = None,
    pillarenv: OptionalName = None,
    identity: Identity = "",
    signer: Name = "",
    **options: Any,
) -> Record:
    """
    Give all members of etcd the data of a snapshot; the present data are moved aside.

    file
        A name from ``backups``, or the path on the master of a backup, a snapshot of etcdctl or a copied ``member/snap/db``. It
        may be encrypted (age) and compressed (gzip, xz, bzip2, zip, tar).
    confirm
        What the question names. Without it one controller tries the snapshot beside what serves, and says what would be lost.
    former
        In the place of a file: the name of an earlier restore, whose former data come back.
    identity
        Path on the master of the private key, for an encrypted file.
    signer
        Who signed the keys in the backup, if neither this master nor the identity file knows; ``none`` accepts unsigned ones.
    options
        ``from``, in the place of a file: the controller whose own data all get, if the others have lost theirs.
    cluster, pillar, saltenv, pillarenv
        See ``deploy``, as for all that is printed and kept.

    The same command goes on where one was cut off.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.restore kubernetes-20261217T020000Z identity=/srv/kubernetes_controller/backup.key
        salt-run k8s_rollout.restore /srv/kubernetes_controller/backups/etcd.db confirm=20261217T203000Z
        salt-run k8s_rollout.restore from=controller-1
        salt-run k8s_rollout.restore former=20261217T203000Z
    """
    sources = {"file": file and catalog.as_source(file), "from": options.get("from"), "former": former}
    source = {key: value for key, value in sources.items() if value}
    if len(source) != 1:
        return RUNNER.failed("Name one source: FILE, from=CONTROLLER or former=RESTORE.\nNothing was started.")
    values = {"source": source, "token": confirm, "identity": identity, "signer": signer}
    return _run(Workflow.RESTORE, cluster, pillar, options.get("test"), saltenv, pillarenv, **values)


@RUNNER.command()
def status(
    cluster: OptionalName = None,
    timeout_s: Seconds = request.STATUS_S,
    saltenv: OptionalName = None,
    pillarenv: OptionalName = None,
) -> Record:
    """
    Show the cluster on one screen, and each problem with its cause and the next command. It changes nothing.

    cluster
        Its name. Without it, a master with several clusters prints a line for each.
    timeout_s
        How long the controllers may take (default 12). Checks that take longer are a problem.
    saltenv, pillarenv
        See ``deploy``.

    The exit status is 1 if there is a problem. ``--out=json`` has them in ``problems``, and the rest in ``status``.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.status
    """
    wanted, declaration = _prepare(Workflow.STATUS, cluster, None, True, saltenv, pillarenv, timeout_s=timeout_s)
    if not cluster and len(clusters.names(declaration.stored)) > 1:
        return RUNNER.answer(several.status(wanted, declaration))
    return RUNNER.answer(commands.query(wanted, declaration))


@RUNNER.command()
def repair(
    confirm: Switch = False,
    cluster: OptionalName = None,
    pillar: Overrides = None,
    test: Test = None,
    saltenv: OptionalName = None,
    pillarenv: OptionalName = None,
) -> Record:
    """
    Repair what is safe to repair: rebuild a broken etcd member from a healthy quorum, and restore Kubernetes' RBAC defaults.

    confirm
        True: do it. Without it the run says what it would do, changes nothing, and fails.
    cluster, pillar, test, saltenv, pillarenv
        See ``deploy``, as for all that is printed and kept.

    A member's data are moved aside, never deleted. Without a quorum nothing is done.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.repair
        salt-run k8s_rollout.repair confirm=True
    """
    return _run(Workflow.REPAIR, cluster, pillar, test, saltenv, pillarenv, confirm=confirm)


@RUNNER.command()
def reboot(
    nodes: OptionalNames = None,
    confirm: Switch = False,
    if_required: Switch = False,
    sls: OptionalNames = None,
    timeout_s: Seconds = 900,
    cluster: OptionalName = None,
    pillar: Overrides = None,
    test: Test = None,
    saltenv: OptionalName = None,
    pillarenv: OptionalName = None,
) -> Record:
    """
    Reboot the controllers one at a time, each after it was drained, and wait until it serves again.

    nodes
        Minion ids (list, or joined by commas; default: all).
    confirm
        True: do it. Without it the run says what it would do, changes nothing, and fails.
    if_required
        True: only where the system requires a reboot.
    sls
        Your own SLS to apply to each node before its reboot, such as package upgrades.
    timeout_s
        How long a node may take to return (default 900).
    cluster, pillar, test, saltenv, pillarenv
        See ``deploy``, as for all that is printed and kept.

    It stops at the first node that does not return. The same command resumes there.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.reboot confirm=True
        salt-run k8s_rollout.reboot sls=patches if_required=True confirm=True
    """
    options = request.parse_reboot({"nodes": nodes, "if_required": if_required, "sls": sls, "timeout_s": timeout_s})
    return _run(Workflow.REBOOT, cluster, pillar, test, saltenv, pillarenv, confirm=confirm, reboot=options)


@RUNNER.command()
def migrate(
    cluster: OptionalName = None,
    pillar: Overrides = None,
    test: Test = None,
    saltenv: OptionalName = None,
    pillarenv: OptionalName = None,
) -> Record:
    """
    Migrate all stored objects to their current storage version. Run it after an upgrade to another minor release.

    cluster, pillar, test, saltenv, pillarenv
        See ``deploy``, as for all that is printed and kept.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.migrate
    """
    return _run(Workflow.MIGRATE, cluster, pillar, test, saltenv, pillarenv)


@RUNNER.command()
def support(
    path: OptionalName = None, cluster: OptionalName = None, saltenv: OptionalName = None, pillarenv: OptionalName = None
) -> Record:
    """
    Write one archive for a bug report: status, the last records, versions, the configuration without secrets, and journals.

    path
        Where to write it (default: below ``rollout:record_dir``).
    cluster, saltenv, pillarenv
        See ``deploy``.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.support
    """
    prepared = _prepare(
        Workflow.SUPPORT, cluster, None, True, saltenv, pillarenv, path=os.path.abspath(path) if path else "", timeout_s=60
    )
    return RUNNER.answer(commands.query(*prepared))


@RUNNER.command()
def kubeconfig(
    user: Name,
    groups: OptionalNames = None,
    days: Days = 1,
    path: OptionalName = None,
    cluster: OptionalName = None,
    pillar: Overrides = None,
    test: Test = None,
    saltenv: OptionalName = None,
    pillarenv: OptionalName = None,
) -> Record:
    """
    Write a short-lived kubeconfig for a colleague, without a rollout. RBAC decides what it may do.

    user, groups
        The name that the cluster sees, and its groups (list, or joined by commas). ``system:masters`` is refused.
    days
        How long it is valid (1 to 30, default 1). It cannot be revoked.
    path
        Where to write it (default: ``kubeconfigs/USER`` below ``rollout:record_dir``).
    cluster, pillar, test, saltenv, pillarenv
        See ``deploy``, as for all that is printed and kept.

    The record of the run says who got one.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.kubeconfig alice groups=developers days=7
    """
    values = {"user": User(user, tuple(groups or ()), days), "path": os.path.abspath(path) if path else ""}
    return _run(Workflow.KUBECONFIG, cluster, pillar, test, saltenv, pillarenv, **values)


@RUNNER.command()
def emergency_kubeconfig(
    path: OptionalName = None,
    days: Days = 1,
    cluster: OptionalName = None,
    saltenv: OptionalName = None,
    pillarenv: OptionalName = None,
) -> str | Record:
    """
    Make a kubeconfig that may do everything, even if RBAC is lost or the operator's own has expired. It needs no controller.

    path
        Where to write it (default: ``admin/emergency`` below ``pki:directory``).
    days
        How long it is valid (1 to 30, default 1). Nobody can take it back before, but by a new CA of the cluster.
    cluster, saltenv, pillarenv
        See ``deploy``.

    Returns the path. The exit status is 1 if it cannot be made.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.emergency_kubeconfig
    """
    declaration = RUNNER.declaration(saltenv, pillarenv)
    try:
        config = declaration.resolve(declaration.declared(cluster))
        path = os.path.abspath(path or f"{config['pki']['directory']}/admin/emergency")
        admin.emergency(config, path, days)
    except (OSError, ValueError) as exc:
        return RUNNER.failed(str(exc))
    RUNNER.show(EMERGENCY.format(hours=24 * days), aside=True)
    return path


@RUNNER.command()
def last(cluster: OptionalName = None, saltenv: OptionalName = None, pillarenv: OptionalName = None) -> Record:
    """
    Show the table of the last rollout, renewal or rotation again, not of a test run or a plain ``state.apply``.

    cluster, saltenv, pillarenv
        See ``deploy``.

    If it still runs, its progress is shown, and the exit status is 2; else it is that of the rollout. Returns the record.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.last
    """
    record = store.last_rollout(_record_dir(cluster, saltenv, pillarenv))
    RUNNER.show(record.get("error") or summary.summary(record))
    if "error" not in record and summary.is_running(record):
        record["retcode"] = 2
    return RUNNER.answer(record)


@RUNNER.command()
def report(
    record: Name = "last",
    path: OptionalName = None,
    cluster: OptionalName = None,
    saltenv: OptionalName = None,
    pillarenv: OptionalName = None,
) -> str | Record:
    """
    Write the record of a rollout as one page of HTML, for a browser or a phone: a time line, what changed, what failed, and the
    certificates by days left. It needs no network and has no script.

    record
        Name of the record below ``rollout:record_dir``, for instance ``rollout-20261217T204409Z`` (default: the newest).
    path
        Where to write the page (default: beside the record).
    cluster, saltenv, pillarenv
        See ``deploy``.

    Returns the path of the page. Of a rollout that still runs, the page has what is known by now. The exit status is 1 if there
    is no such record or the page cannot be written.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.report
        salt-run k8s_rollout.report rollout-20261217T204409Z path=/tmp/rollout.html
    """
    source = store.path_of(_record_dir(cluster, saltenv, pillarenv), record)
    return page.write(source, store.load(source), path)


def _run(workflow: Workflow, *common: Any, **values: Any) -> Record:
    return RUNNER.answer(commands.run(*_prepare(workflow, *common, **values)))


def _prepare(
    workflow: Workflow,
    cluster: str | None,
    pillar: Overrides,
    test: bool | None,
    saltenv: str | None,
    pillarenv: str | None,
    **values: Any,
) -> tuple[Request, Declaration]:
    """Raises ConfigError for a wrong ``pillar``, before anything is touched."""
    overrides, declaration = pillar or {}, RUNNER.declaration(saltenv, pillarenv)
    request.validate_overrides(overrides)
    wanted = Request(
        workflow,
        cluster=cluster or overrides.get(clusters.CLUSTER),
        pillar=overrides,
        test=bool(__opts__.get("test") if test is None else test),
        overrule_test=test is False,
        saltenv=declaration.saltenv,
        pillarenv=pillarenv,
        **request.parse_arguments(overrides, **values),
    )
    if not wanted.test:
        RUNNER.sync(declaration)
    return wanted, declaration


def _record_dir(cluster: str | None, saltenv: str | None, pillarenv: str | None) -> str:
    try:
        return RUNNER.declaration(saltenv, pillarenv).record_dir(cluster)
    except rendering.Unrendered as exc:  # records can be read all the same
        log_ignored(exc)
        return RECORD_DIR
