"""This runner has the commands with which an operator deploys, inspects and repairs a cluster from the master."""

import os
import shlex
import sys
from typing import Annotated, Any, cast

BESIDE = os.path.join(os.path.dirname(os.path.dirname(os.path.realpath(__file__))), "_utils")
if BESIDE not in sys.path:  # Salt does not add it, and a master that was never synced has no other copy of the core
    sys.path.insert(0, BESIDE)

import k8s_core

k8s_core.renew(__file__)
from k8s_core.errors import ConfigError, FormulaError
from k8s_core.master.adoption import phases as adoption
from k8s_core.master.backup import catalog
from k8s_core.master.backup import identity as backup_identity
from k8s_core.master.commands import execution
from k8s_core.master.commands import fleet as several
from k8s_core.master.commands import history as past
from k8s_core.master.commands import scheduled as unattended
from k8s_core.master.commands.runner import Runner
from k8s_core.master.minions.declaration import Declaration
from k8s_core.master.pki import admin
from k8s_core.master.report import page, rehearsal, store, summary
from k8s_core.master.report import plan as planned
from k8s_core.model.backups import extraction
from k8s_core.model.backups.resources import Selection
from k8s_core.model.config.parse import clusters
from k8s_core.model.runs import arguments, request
from k8s_core.model.runs.arguments import (
    Address,
    BatchSize,
    Checks,
    ExactName,
    ExactNames,
    KnownName,
    Name,
    Names,
    OptionalName,
    OptionalNames,
    OutputFile,
    OutputPath,
    Overrides,
    PastTime,
    PlanId,
    Seconds,
    Switch,
    Test,
    Token,
    Until,
    Url,
)
from k8s_core.model.runs.operation import OperationKind
from k8s_core.model.runs.record import Record
from k8s_core.model.runs.request import Request, User, WorkerArguments, Workflow
from k8s_core.model.util import messages
from k8s_core.system import files
from k8s_core.system.loader import __context__, __opts__
from k8s_core.system.pki.kubeconfig import EMERGENCY

RUNNER = Runner("k8s_rollout", __opts__, __context__)
Count = Annotated[int, arguments.integer(1, 1000)]
Days = Annotated[int, arguments.integer(1, 30, "days")]  # nobody can revoke the certificate


def _one_of(*choices: str) -> arguments.Parser:
    def parse(value: object) -> str:
        if value not in choices:
            raise ValueError(f"{', '.join(choices[:-1])} or {choices[-1]}")
        return str(value)

    return parse


def _no_test_run(value: object) -> bool:
    if arguments.boolean(value):
        raise ValueError("no test run (without confirm, restore only tries the snapshot)")
    return False


@RUNNER.command(by_position=1)
def deploy(
    cluster: KnownName = None,
    pillar: Overrides = None,
    test: Test = None,
    saltenv: OptionalName = None,
    pillarenv: OptionalName = None,
    confirm: Switch = False,
    remove: OptionalNames = None,
    ignore: Checks = None,
    skip: OptionalNames = None,
    batch_size: BatchSize = None,
    plan: PlanId = None,
) -> Record:
    """
    Roll out the pillar to the controllers, then to the workers. Prints a line for each machine and step, then a summary table.

    cluster
        Cluster name. Required only if the master manages several clusters (docs/multi-cluster.md). Every command that acts on one
        cluster takes ``cluster=NAME``.
    pillar
        Values that override the stored pillar for this run only (dict; see the last example of ``deploy``).
    test
        True: dry run; show what would change. False: apply changes even on minions configured with ``test: True``.
    saltenv, pillarenv
        Salt environments of the formula and the pillar, for the master and the controllers (default: each machine's own).
    confirm
        True: drain and remove all nodes that are no longer in the pillar. Refused if the pillar declares no worker at all. It
        removes no controller, and the rollout itself needs no confirmation.
    remove
        Controllers and workers to remove (list or comma-separated). Delete them from the pillar first. They are drained and
        uninstalled, which deletes their keys and their copies of etcd's data. If the pillar lacks a controller that you do not
        name here, the rollout is refused. Such a worker stays in the cluster, with a warning.
    ignore
        Safety checks to override for this run (list or comma-separated; docs/overrides.md). ``CHECK:NODE`` overrides a check of
        nodes only for that node or glob. Every command that takes ``pillar`` also takes ``ignore``.
    skip
        Nodes to leave out of this run, as names or globs (list or comma-separated). Leaving them out is no failure. Of a
        controller, only the kubelet is left out: its control plane is still rolled out.
    batch_size
        The most nodes in a wave: a number, or a percentage such as ``10%``. It replaces ``worker:batch_size``, and a pool's own
        size can only lower it. Controllers always go alone.
    plan
        The ID that ``k8s_rollout.plan`` has printed. The deploy is refused, and says what differs, if the pillar, a file of
        manifests, the formula, or one of the arguments ``remove``, ``confirm`` and ``pillar`` is not as in that plan.

    A deploy puts the edits of the pillar into force, and other commands work from the last deploy (docs/concepts.md). An edit
    that arrives while a deploy runs is not part of it.

    A node that has trouble of its own is set aside. The rollout goes on with the other nodes, and exits with 1 at the end.

    Equivalent to ``state.orchestrate kubernetes_controller.orchestrate.deploy``. Returns the run's record and saves it as JSON in
    ``rollout:record_dir`` on the master. The record lists every certificate of the controllers and the master, with its days
    left. With ``--out=json``, the record goes to stdout and progress to stderr. Exits with 1 if the rollout fails or is stopped.

    Ctrl-C stops the rollout once the machines finish the current step. Closing the terminal does not stop it.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.deploy
        salt-run k8s_rollout.deploy plan=p3fa9c2d41b07
        salt-run k8s_rollout.deploy test=True
        salt-run k8s_rollout.deploy remove=controller-3,worker-3
        salt-run k8s_rollout.deploy batch_size=10% skip=worker-7 ignore=drain:worker-5
        salt-run k8s_rollout.deploy pillar='{"kubernetes_controller": {"rollout": {"adopt": true}}}'
    """
    # Options that are not given here may be set in ``pillar``.
    options = _given(confirm=confirm, remove=remove, ignore=ignore, skip=skip, batch_size=batch_size, plan=plan)
    return _run(Workflow.DEPLOY, cluster=cluster, pillar=pillar, test=test, saltenv=saltenv, pillarenv=pillarenv, **options)


@RUNNER.command()
def fleet(
    names: Names = "all",
    at_once: Count = 1,
    pillar: Overrides = None,
    test: Test = None,
    *,
    ignore: Checks = None,
    **environments: Any,
) -> Record:
    """
    Roll out several clusters, and print a line for each. After the first failure, no further cluster starts.

    names
        Cluster names in rollout order (list or comma-separated; default: all, in the order of the master's pillar).
    at_once
        Number of clusters to roll out in parallel (default 1).
    pillar, test, saltenv, pillarenv, ignore
        See ``deploy``.

    Returns a summary for each cluster; ``k8s_rollout.last NAME`` shows the details. Exits with 1 if any cluster failed or was not
    started.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.fleet
        salt-run k8s_rollout.fleet staging,prod-eu,prod-us at_once=2
    """
    prepared = _prepare(Workflow.DEPLOY, pillar=pillar, test=test, ignore=ignore, **environments)
    return RUNNER.answer(several.deploy(names, at_once, *prepared))


@RUNNER.command()
def plan(
    cluster: KnownName = None,
    pillar: Overrides = None,
    *,
    remove: OptionalNames = None,
    ignore: Checks = None,
    skip: OptionalNames = None,
    batch_size: BatchSize = None,
    **environments: Any,
) -> Record:
    """
    Preview a rollout: what differs, why each component would reload or restart, and in what order. Changes nothing.

    cluster, pillar, saltenv, pillarenv, remove, ignore, skip, batch_size
        See ``deploy``.

    This is a dry run of ``deploy``, and saves a record like any rollout. The plan goes to stdout and progress to stderr. Exits
    with 0 if there is nothing to do, 2 if something would change or is not known yet, and 1 if the rollout would be refused or
    the dry run fails. The plan has an ID, which ``deploy`` takes. Its JSON has the ID in ``plan``, and the edited keys in
    ``edits``.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.plan
        salt-run k8s_rollout.plan 2>/dev/null >plan.txt
    """
    options = _given(remove=remove, ignore=ignore, skip=skip, batch_size=batch_size)
    wanted, declaration = _prepare(Workflow.DEPLOY, cluster, pillar, test=True, **options, **environments)

    def text(record: Record) -> str:
        durations = store.durations(declaration.record_dir(wanted.cluster)) if record["rows"] else {}
        return planned.text(record, durations, planned.command(wanted, record.get("plan", "")))

    record = execution.run(wanted, declaration, "plan", text)
    record["retcode"] = planned.status(record)
    return RUNNER.answer(record)


@RUNNER.command()
def rehearse(cluster: KnownName = None, pillar: Overrides = None, *, ignore: Checks = None, **environments: Any) -> Record:
    """
    Try a change on a copy of etcd's data, and report which workloads it would harm. Rolls nothing out.

    pillar
        Changes to try on top of the stored pillar (dict): a release, or any setting of the control plane.
    cluster, saltenv, pillarenv, ignore
        See ``deploy``.

    The controllers download the binaries and prepare the generations, but nothing restarts and no certificate is issued. The
    result goes to stdout and progress to stderr. With ``--out=json``, the field ``workloads`` lists every affected object
    (docs/rehearsal.md). Exits with 0 if the change passes, and with 1 if it would be refused or cannot be rehearsed.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.rehearse
        salt-run k8s_rollout.rehearse pillar='{"kubernetes_controller": {"release": "1.37.2"}}'
    """
    prepared = _prepare(Workflow.REHEARSE, cluster, pillar, ignore=ignore, **environments)
    return RUNNER.answer(execution.run(*prepared, answer=rehearsal.text))


@RUNNER.command(by_position=1)
def renew(cluster: KnownName = None, force: Switch = False, **common: Any) -> Record:
    """
    Renew the certificates that are due, and roll them out. It applies no edit of the pillar, and works even if that is invalid.

    force
        True: renew all leaf certificates, even those that are not due (default False).
    cluster, pillar, test, saltenv, pillarenv, ignore
        See ``deploy``. The output and the record are the same, too.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.renew
        salt-run k8s_rollout.renew force=True
    """
    return _run(Workflow.RENEW, cluster=cluster, force=force, **common)


@RUNNER.command()
def renew_leftovers(confirm: Token = None, force: Switch = False, **common: Any) -> Record:
    """
    After an adoption, list the certificates and kubeconfigs that the former installer has left on the controllers, and renew
    those that are due (docs/adopt.md).

    confirm
        The token that this command prints if it finds a certificate whose identity the adoption did not record. Until you pass
        the token, the command changes nothing, and exits with 1.
    force
        True: also renew the certificates that are not due (default False).
    cluster, pillar, test, saltenv, pillarenv, ignore
        See ``deploy``. The output and the record are the same, too.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.renew_leftovers
    """
    return _run(Workflow.RENEW_LEFTOVERS, token=confirm, force=force, **common)


@RUNNER.command(by_position=2)
def rotate_ca(
    authority: Names,
    until: Until = None,
    overlap: Switch = True,
    confirm: Switch = False,
    cluster: KnownName = None,
    pillar: Overrides = None,
    test: Test = None,
    ignore_pods: Switch = False,
    **common: Any,
) -> Record:
    """
    Rotate managed CAs in three rollouts: trust the new CA everywhere, sign with it, then drop the old CA.

    authority
        ``kubernetes``, ``signer``, ``etcd``, ``front-proxy``, a list of these, or ``all``.
    until
        Pause after this stage: ``trust`` or ``sign`` (default: run all stages). Run the command again without ``until`` to
        finish.
    overlap
        False: stop trusting the old CA as soon as the new one signs. Use this for an expired, lost or stolen CA. All controllers
        stop and start together, and certificates from the old CA are rejected.
    confirm
        True: confirm ``overlap=False``. Otherwise that run lists what would stop working, changes nothing, and exits with 1.
    cluster, pillar, test, saltenv, pillarenv, ignore
        See ``deploy``. The output and the record are the same, too.
    ignore_pods
        True: drop the old CA or key without waiting for running pods that may depend on it (default False).

    If pods depend on the old ``kubernetes`` CA, the rotation pauses at ``sign``, lists them, and exits with 3. Restart them and
    run the same command again. With ``until=sign``, it only warns about them and exits with 0.

    A rotation of ``kubernetes`` or ``signer`` also pauses at ``sign`` for kubelets that the master cannot update, and prints the
    commands that update them. It exits with 3 until those kubelets are updated. As an exception, the first pause for workers that
    you set up with ``k8s_rollout.worker`` exits with 0, although the rotation is unfinished.

    If interrupted, run the same command to resume. See docs/ca-rotation.md.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.rotate_ca kubernetes
        salt-run k8s_rollout.rotate_ca '["signer", "etcd"]' until=sign
        salt-run k8s_rollout.rotate_ca kubernetes overlap=False confirm=True
    """
    options = {"until": until, "overlap": overlap, "confirm": confirm, "ignore_pods": ignore_pods}
    return _run(Workflow.ROTATE_CA, cluster=cluster, pillar=pillar, test=test, authority=authority, **options, **common)


@RUNNER.command(by_position=1)
def rotate_service_account(
    cluster: KnownName = None,
    until: Until = None,
    overlap: Switch = True,
    confirm: Switch = False,
    pillar: Overrides = None,
    test: Test = None,
    ignore_pods: Switch = False,
    **common: Any,
) -> Record:
    """
    Rotate the service account signing key: trust the new key everywhere, sign tokens with it, then drop the old key.

    cluster, until, overlap, confirm, pillar, test, ignore_pods, saltenv, pillarenv, ignore
        See ``rotate_ca``.

    If pods hold tokens signed with the old key, the rotation pauses at ``sign``, says how long to wait, and exits with 3. Run the
    same command again after that. With ``until=sign``, it only warns about them and exits with 0.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.rotate_service_account
    """
    options = {"until": until, "overlap": overlap, "confirm": confirm, "ignore_pods": ignore_pods}
    return _run(Workflow.ROTATE_SERVICE_ACCOUNT, cluster=cluster, pillar=pillar, test=test, **options, **common)


@RUNNER.command()
def rotate_issuer(**common: Any) -> Record:
    """
    Change the service account token issuer in two rollouts: all API servers accept the new issuer, then they issue tokens with
    it.

    cluster, pillar, test, saltenv, pillarenv, ignore
        See ``deploy``. The output and the record are the same, too.

    In ``apiserver:settings:service-account-issuer``, list the new issuer first and the old one after it. The old issuer is
    accepted until you remove it. The command takes no other edit from the pillar.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.rotate_issuer
    """
    return _run(Workflow.ROTATE_ISSUER, **common)


@RUNNER.command(by_position=1)
def rotate_encryption(**common: Any) -> Record:
    """
    Re-encrypt stored objects as ``encryption`` in the pillar declares. The command takes no other edit from the pillar.

    cluster, pillar, test, saltenv, pillarenv, ignore
        See ``deploy``. The output and the record are the same, too.

    A former key is refused for writing. A key that an evicted machine had is replaced, also without an edit.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.rotate_encryption
    """
    return _run(Workflow.ROTATE_ENCRYPTION, **common)


@RUNNER.command()
def defragment(**common: Any) -> Record:
    """
    Defragment the etcd members to free unused space, one at a time and the leader last.

    cluster, pillar, test, saltenv, pillarenv, ignore
        See ``deploy``. The output and the record are the same, too.

    If etcd has reached its space quota, old revisions are compacted first, and etcd accepts writes again at the end. A member
    serves no requests while it is being defragmented.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.defragment
        salt-run k8s_rollout.defragment test=True
    """
    return _run(Workflow.DEFRAGMENT, **common)


@RUNNER.command()
def evict(minion: ExactName, confirm: Switch = False, since: PastTime = "", **common: Any) -> Record:
    """
    Lock out a controller or worker on which an attacker had root, and invalidate every cluster key that it held.

    minion
        Minion ID or worker name. Remove the machine from ``controllers`` or ``workers`` in the pillar first (docs/eviction.md).
    confirm
        True: evict the machine. Otherwise the command shows what would happen, changes nothing, and exits with 1.
    since
        In the list of privileged objects that the command prints at the end, show only those created or changed at or after this
        time (UTC), such as ``2026-12-17``.
    cluster, pillar, test, saltenv, pillarenv, ignore
        See ``deploy``. The output and the record are the same, too.

    The master rejects the machine's Salt key and removes its etcd member. It then rotates every CA and key that the machine held
    (for a worker, the ``kubernetes`` and ``signer`` CAs) at once, without overlap: all controllers stop and start together. For a
    controller, it also replaces the encryption key and rewrites the stored objects. If that key is your own or in a KMS, the
    command exits with 1 and says how to finish. Finally, it lists the objects that grant privileged access to the cluster, for
    you to review. If interrupted, run the same command to resume.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.evict controller-2
        salt-run k8s_rollout.evict controller-2 confirm=True since=2026-12-17
    """
    return _run(Workflow.EVICT, evict=minion, confirm=confirm, since=since, **common)


@RUNNER.command()
def worker(name: ExactName, address: Address, server: Url = "", **common: Any) -> Record:
    """
    Generate the files for a worker that you install yourself, in one directory on the master, and print where to install them.
    Workers that the pillar declares do not need this command.

    name
        Node name. For a minion, use its minion ID.
    address
        IP address at which the API servers reach its kubelet.
    server
        API server URL for the worker (default: ``admin:server`` if set, then ``endpoint``, then the first controller).
    cluster, pillar, test, saltenv, pillarenv, ignore
        See ``deploy``.

    The worker's certificate is renewed along with the controllers' certificates. See docs/workers.md.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.worker worker-1 10.8.0.201
        salt-run k8s_rollout.worker worker-1 10.8.0.201 server=https://127.0.0.1:6443
    """

    def guide(record: Record) -> str:
        joins = record["result"] == "ok" and not record["test"]
        return "\n\n".join([*record["warnings"], record["summary"]]) if joins else summary.summary(record)

    prepared = _prepare(Workflow.WORKER, worker=WorkerArguments(name, address, server), **common)
    return RUNNER.answer(execution.run(*prepared, answer=guide))


@RUNNER.command()
def backup(**common: Any) -> Record:
    """
    Create a backup: one file with a verified etcd snapshot, the master's certificates and keys, the deployed pillar, and the
    release versions.

    cluster, pillar, test, saltenv, pillarenv, ignore
        See ``deploy``. The output and the record are the same, too.

    The file is written to ``backups:sets``, encrypted for ``backups:recipients`` or else the master's identity, and copied to
    ``backups:destination``. Old backups are pruned. Each run takes a new snapshot, also after an interruption.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.backup
    """
    return _run(Workflow.BACKUP, **common)


@RUNNER.command()
def backups(cluster: KnownName = None, pillar: Overrides = None, *, ignore: Checks = None, **environments: Any) -> Record:
    """
    List the backups on the master, at the destination and on the controllers, with age, size, revision, release and last drill.

    cluster, pillar, saltenv, pillarenv, ignore
        See ``deploy``.

    With ``--out=json``, ``backups`` lists every copy. Exits with 1 if a location cannot be listed.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.backups
    """
    return RUNNER.answer(execution.query(*_prepare(Workflow.BACKUPS, cluster, pillar, test=True, ignore=ignore, **environments)))


@RUNNER.command()
def identity(stored: Test = None, cluster: OptionalName = None, **environments: Any) -> Record:
    """
    Show the master's identity, the file that opens its backups: its path, its public key, and whether a copy is stored elsewhere.

    stored
        True: record that you have stored a copy away from the master and the controllers. Until then, ``status`` reports a
        problem. The record holds for this key only. False: withdraw it.
    cluster, saltenv, pillarenv
        Ignored: all clusters of a master share the identity, and this command reads no pillar.

    With ``--out=json``, the fields are ``identity``, ``recipient`` and ``stored``. Exits with 1 if there is no identity.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.identity
        salt-run k8s_rollout.identity stored=True
    """
    text, fields = backup_identity.show(__opts__, stored)
    RUNNER.show(text)
    return RUNNER.answer(cast(Record, {"retcode": 0, **fields}))


@RUNNER.command()
def drill(file: OptionalName = None, identity: Name = "", signer: Name = "", **common: Any) -> Record:
    """
    Test a backup: start an API server on it in a sandbox on one controller, and read all encrypted data with the backup's keys.

    file
        A name that ``k8s_rollout.backups`` lists, or a path on the master (default: the newest good backup, from the
        destination if possible).
    identity, signer
        The path of the private key that decrypts the backup, and the signer to trust; see ``restore``. The private key never
        leaves the master.
    cluster, pillar, test, saltenv, pillarenv, ignore
        See ``deploy``. The output and the record are the same, too.

    The running cluster is not affected. Exits with 1 if the backup fails the test.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.drill
    """
    source = {"file": catalog.as_source(file)} if file else {}
    return _run(Workflow.DRILL, source=source, identity=identity, signer=signer, **common)


@RUNNER.command()
def extract(
    file: Name,
    namespace: ExactNames = None,
    kind: ExactNames = None,
    name: ExactNames = None,
    output: OutputFile = None,
    identity: Name = "",
    signer: Name = "",
    **common: Any,
) -> Record:
    """
    Write objects from a backup to a file for ``kubectl apply``. A controller reads them in a sandbox; the cluster is not changed.

    file
        A name that ``k8s_rollout.backups`` lists, or the path on the master of a backup or snapshot.
    namespace, kind, name
        The objects to extract. Give at least one of these filters, each as a list or comma-separated. Write a kind in any form
        that kubectl accepts.
    output
        A new file on the master, which only its owner can read (default: ``extract-STAMP.yaml`` in ``backups:sets``).
    identity, signer
        The path of the private key that decrypts the backup, and the signer to trust; see ``restore``. The private key never
        leaves the master.
    cluster, pillar, test, saltenv, pillarenv, ignore
        See ``deploy``.

    Prints what was extracted and what was left out (docs/backup.md, "What extract leaves out"), but never the content of an
    object. Exits with 1 if nothing matches, or if an object cannot be read. In the second case, the file still has the readable
    objects.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.extract kubernetes-20261217T020000Z namespace=shop
        salt-run k8s_rollout.extract kubernetes-20261217T020000Z namespace=shop kind=secret name=db output=/tmp/db.yaml
    """
    selection = Selection(*(tuple(dict.fromkeys(words or ())) for words in (namespace, kind, name)))
    extraction.validate(selection)
    source, path = {"file": catalog.as_source(file)}, os.path.abspath(output) if output else ""
    values = {"source": source, "selection": selection, "path": path, "identity": identity, "signer": signer}
    return _run(Workflow.EXTRACT, **values, **common)


@RUNNER.command()
def unpack(
    file: Name, directory: Annotated[str, arguments.output_path], identity: Name = "", signer: Name = "", **environments: Any
) -> str | Record:
    """
    Verify a backup and extract ``pillar.sls``, ``pki/``, ``files/``, ``etcd.db.gz`` and ``facts.json``, to set up a new
    master (docs/restore.md).

    file
        Path of the backup.
    directory
        Target directory, which must not exist yet. Delete it afterwards: it contains the cluster's keys.
    identity, signer
        The path of the private key that decrypts the backup, and the signer to trust; see ``restore``.
    saltenv, pillarenv
        Ignored: this command reads neither the pillar nor the formula's defaults.

    Returns the directory.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.unpack kubernetes-20261217T020000Z.tar.age /srv/kubernetes_controller/unpacked identity=backup.key
    """
    with files.naming(directory):
        catalog.unpack(os.path.abspath(file), os.path.abspath(directory), identity, signer, __opts__)
    return os.path.abspath(directory)


@RUNNER.command(extra={"from": KnownName, "test": Annotated[bool, _no_test_run]})
def restore(
    file: OptionalName = None,
    confirm: Token = None,
    former: OptionalName = None,
    cluster: KnownName = None,
    pillar: Overrides = None,
    saltenv: OptionalName = None,
    pillarenv: OptionalName = None,
    identity: Name = "",
    signer: Name = "",
    ignore: Checks = None,
    **options: Any,
) -> Record:
    """
    Restore all etcd members from a backup or snapshot (docs/restore.md). Their current data is moved aside.

    file
        A name that ``k8s_rollout.backups`` lists, or the path on the master of a backup, an etcdctl snapshot or a copy of
        ``member/snap/db``. The file may be encrypted (age) and compressed (gzip, xz, bzip2, zip, tar).
    confirm
        The token from a preview, which is a run without ``confirm``. The preview restores nothing. It tests the snapshot beside
        the running cluster if a controller is installed, shows what would be lost, and exits with 0 unless a check fails. The
        token expires after an hour.
    former
        Instead of ``file``: the token that confirmed an earlier restore. Brings back the data that it moved aside.
    identity
        Path on the master of the private key that decrypts a backup (default: the master's identity). The key never
        leaves the master.
    signer
        Names the key with which a master signed the backup's keys and pillar. Required only if neither this master nor the
        identity file knows that key; the refusal then prints the value to check. ``none`` accepts an unsigned backup.
    from
        Instead of ``file``: the controller whose etcd data all members get, if the other controllers have lost their data.
    cluster, pillar, saltenv, pillarenv, ignore
        See ``deploy``. The output and the record are the same, too.

    Of the pillar's pending edits, the restore takes only those that lost machines or older data need, and its preview names
    them. If interrupted, run the same command to resume.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.restore kubernetes-20261217T020000Z
        salt-run k8s_rollout.restore /srv/kubernetes_controller/backups/etcd.db confirm=20261217T203000Z
        salt-run k8s_rollout.restore from=controller-1
        salt-run k8s_rollout.restore former=20261217T203000Z
    """
    sources = {"file": file and catalog.as_source(file), "from": options.get("from"), "former": former}
    source = {key: value for key, value in sources.items() if value}
    if len(source) != 1:
        return RUNNER.failed("Name one source: FILE, from=CONTROLLER or former=RESTORE.\nNothing was started.")
    values = {"source": source, "token": confirm, "identity": identity, "signer": signer}
    prepared = _prepare(Workflow.RESTORE, cluster, pillar, options.get("test"), saltenv, pillarenv, ignore, **values)
    return RUNNER.answer(execution.run(*prepared))


@RUNNER.command()
def status(cluster: KnownName = None, timeout_s: Seconds = request.STATUS_S, **environments: Any) -> Record:
    """
    Show the cluster's status on one screen, with the cause of each problem and the command to run next. Changes nothing.

    cluster
        Cluster name. If omitted, a master with several clusters prints one line for each.
    timeout_s
        Seconds to wait for controllers and nodes (default 12). A check that times out counts as a problem.
    saltenv, pillarenv
        See ``deploy``.

    The cluster is judged by its deployed configuration, and one line names the pending edits of the pillar.

    Exits with 1 if there is a problem. With ``--out=json``, problems are in ``problems`` and everything else is in ``status``.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.status
    """
    wanted, declaration = _prepare(Workflow.STATUS, cluster, test=True, timeout_s=timeout_s, **environments)
    if not cluster and len(declaration.names()) > 1:
        return RUNNER.answer(several.status(wanted, declaration))
    return RUNNER.answer(execution.query(wanted, declaration))


@RUNNER.command()
def repair(confirm: Switch = False, **common: Any) -> Record:
    """
    Make safe repairs: rebuild a broken etcd member from a healthy quorum, and restore Kubernetes' default RBAC roles and
    bindings.

    confirm
        True: make the repairs, then roll out the deployed configuration. Otherwise the command shows what it would do, changes
        nothing, and exits with 1 (0 if it finds no problem, or if a dry run with ``test=True`` passes).
    cluster, pillar, test, saltenv, pillarenv, ignore
        See ``deploy``. The output and the record are the same, too.

    A member's data is moved aside, never deleted. Nothing is repaired if etcd has lost quorum.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.repair
        salt-run k8s_rollout.repair confirm=True
    """
    return _run(Workflow.REPAIR, confirm=confirm, **common)


@RUNNER.command()
def reboot(
    nodes: OptionalNames = None,
    confirm: Switch = False,
    if_required: Switch = False,
    sls: OptionalNames = None,
    timeout_s: Seconds = 900,
    *,
    skip: OptionalNames = None,
    batch_size: BatchSize = None,
    **common: Any,
) -> Record:
    """
    Reboot the controllers and then the declared workers, and wait for each to become ready again. A machine that runs a kubelet
    is drained first.

    nodes
        Minion IDs or globs such as ``'worker-*'`` (list or comma-separated; default: all controllers and declared workers).
    confirm
        True: reboot. Otherwise the command shows what it would do, changes nothing, and exits with 1.
    if_required
        True: reboot only the machines whose operating system requires it.
    sls
        Your own Salt state files to apply to each machine before it reboots, for example to upgrade packages.
    timeout_s
        Seconds to wait for each machine to boot, and then again for it to work as before (default 900).
    skip
        Machines to leave out of this run, as names or globs (list or comma-separated). Leaving them out is no failure.
    batch_size
        The most nodes in a wave: a number, or a percentage such as ``10%`` (default: one node at a time). Controllers always go
        alone.
    cluster, pillar, test, saltenv, pillarenv, ignore
        See ``deploy``. The output and the record are the same, too.

    A node that has trouble of its own is set aside. The reboot goes on with the other nodes, and exits with 1 at the end. If
    interrupted, run the same command: the reboot continues where it stopped.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.reboot confirm=True
        salt-run k8s_rollout.reboot sls=patches if_required=True confirm=True
        salt-run k8s_rollout.reboot batch_size=10% skip='db-*' confirm=True
    """
    options = _given(nodes=nodes, if_required=if_required, sls=sls, timeout_s=timeout_s, skip=skip, batch_size=batch_size)
    return _run(Workflow.REBOOT, confirm=confirm, **request.parse_reboot(options), **common)


@RUNNER.command()
def adopt(
    nodes: OptionalNames = None,
    confirm: Switch = False,
    path: OutputFile = None,
    until: OptionalName = None,
    finish: Switch = False,
    **common: Any,
) -> Record:
    """
    Adopt a running control plane from kubeadm or another installer, one controller at a time (docs/adopt.md).

    nodes
        Minion IDs of all controllers (list or comma-separated). Without ``confirm``, the command prints a pillar for these
        controllers, and what adopting them would change. This step needs no pillar, and only copies the formula's modules to
        them.
    confirm
        True: import the keys, take a backup, rehearse, and take over the components. Otherwise, without ``nodes``, the command
        compares the pillar with the running control plane, changes nothing, and exits with 1.
    path
        With ``nodes``: write the pillar to this new file.
    until
        Pause after the rehearsal (``rehearsal``), or after the controller with this minion ID.
    finish
        True: finish the adoption, which moves the old manifests and the CA keys off the controllers. After that, the adoption can
        no longer be abandoned.
    cluster, pillar, test, saltenv, pillarenv, ignore
        See ``deploy``. The output and the record are the same, too.

    If interrupted, run the same command to resume. Until the adoption is finished, ``k8s_rollout.abandon adoption`` returns the
    control plane to the former installer.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.adopt controller-1,controller-2,controller-3 > generated.sls
        salt-run k8s_rollout.adopt confirm=True
        salt-run k8s_rollout.adopt finish=True confirm=True
    """
    generates = bool(nodes) and not (confirm or finish or until)
    if path and not generates:
        raise ConfigError(["path: is for the pillar. Name the controllers, and leave out confirm, until and finish."])
    if finish and until:
        raise ConfigError(["until: finishing cannot pause. Leave it out."])
    if not generates:
        return _run(Workflow.ADOPT, confirm=confirm, controllers=tuple(nodes or ()), until=until, finish=finish, **common)
    if path and os.path.lexists(path):
        raise ConfigError([f"path: {path} exists. Name a new file."])
    declaration = RUNNER.declaration(common.get("saltenv"), common.get("pillarenv"))
    try:
        result = adoption.generate(declaration, [*dict.fromkeys(nodes or ())])
    except FormulaError as exc:
        RUNNER.show(str(exc), aside=not path)  # standard output may be the pillar's file
        return RUNNER.answer({"retcode": 1, "error": str(exc)})
    RUNNER.show(result.pop("report"), aside=not path)
    text, is_written = result.pop("file"), path and not common.get("test")
    if is_written:
        try:
            files.write(os.path.abspath(str(path)), text, mode="0644")
        except PermissionError:
            raise ConfigError(
                [f"path: the master's user may not write {path}. Leave it out, and add `> {shlex.quote(str(path))}`."]
            ) from None
    elif not __opts__.get("output"):
        print(text, end="", flush=True)  # noqa: T201 (a terminal's width must not wrap it)
    advice = f"give {path if is_written else 'this pillar'} to the exact IDs of the controllers and the master in top.sls"
    RUNNER.show(f"\nNothing has changed yet. Now {advice}.\n  Next: salt-run k8s_rollout.adopt", aside=not is_written)
    return RUNNER.answer(cast(Record, {**result, "retcode": 0}))


@RUNNER.command()
def abandon(operation: Annotated[str | None, _one_of(*OperationKind)] = None, confirm: Switch = False, **common: Any) -> Record:
    """
    Abandon an unfinished operation, such as an interrupted restore. docs/operations.md lists the effect for each operation.

    operation
        ``restore``, ``eviction``, ``repair``, ``members``, ``reboot``, ``adoption``, ``rotation``, ``encryption`` or
        ``issuer``. Required only if several are unfinished.
    confirm
        True: abandon it. Otherwise the command shows what would happen, changes nothing, and exits with 1.
    cluster, pillar, test, saltenv, pillarenv, ignore
        See ``deploy``. The output and the record are the same, too.

    The command starts the components that the operation has stopped, and deletes no data and no key. If an operation's new keys
    are already in use, you cannot abandon it, and have to finish it.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.abandon
        salt-run k8s_rollout.abandon restore confirm=True
    """
    return _run(Workflow.ABANDON, confirm=confirm, operation=operation or "", **common)


@RUNNER.command()
def migrate(**common: Any) -> Record:
    """
    Migrate all stored objects to their current storage version. Run this after a minor version upgrade.

    cluster, pillar, test, saltenv, pillarenv, ignore
        See ``deploy``. The output and the record are the same, too.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.migrate
    """
    return _run(Workflow.MIGRATE, **common)


@RUNNER.command()
def support(path: OutputPath = None, cluster: KnownName = None, **environments: Any) -> Record:
    """
    Write a support archive for a bug report: status, recent records, versions, the configuration without secrets, and journal
    logs.

    path
        Output file or directory; a new directory ends with a slash (default: ``rollout:record_dir``).
    cluster, saltenv, pillarenv
        See ``deploy``.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.support
    """
    place = os.path.abspath(path) if path else ""
    if path and arguments.is_directory(path):
        place += "/"
    prepared = _prepare(Workflow.SUPPORT, cluster, test=True, path=place, timeout_s=60, **environments)
    return RUNNER.answer(execution.query(*prepared))


@RUNNER.command()
def kubeconfig(user: ExactName, groups: ExactNames = None, days: Days = 1, path: OutputFile = None, **common: Any) -> Record:
    """
    Write a short-lived kubeconfig for a user, without a rollout. RBAC determines the user's permissions.

    user, groups
        Kubernetes username and groups (list or comma-separated). ``system:masters`` and other ``system:`` names are refused.
    days
        Validity in days (1 to 30, default 1). The certificate cannot be revoked.
    path
        Output file (default: ``kubernetes_controller/[CLUSTER/]kubeconfigs/USER`` in the salt-master's ``cachedir``).
    cluster, pillar, test, saltenv, pillarenv, ignore
        See ``deploy``. The output and the record are the same, too.

    The run's record shows who received the kubeconfig.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.kubeconfig alice groups=developers days=7
    """
    values = {"user": User(user, tuple(groups or ()), days), "path": os.path.abspath(path) if path else ""}
    return _run(Workflow.KUBECONFIG, **values, **common)


@RUNNER.command()
def emergency_kubeconfig(path: OutputFile = None, days: Days = 1, cluster: KnownName = None, **environments: Any) -> str | Record:
    """
    Write a break-glass kubeconfig with full access. It works even if RBAC is broken or the admin kubeconfig has expired, and
    writing it needs no controller.

    path
        Output file (default: ``admin/emergency`` in ``pki:directory``).
    days
        Validity in days (1 to 30, default 1). The only way to revoke it earlier is to rotate the cluster CA.
    cluster, saltenv, pillarenv
        See ``deploy``.

    Returns the path. Exits with 1 if the kubeconfig cannot be created.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.emergency_kubeconfig
    """
    declaration = RUNNER.declaration(**environments).in_force(cluster)
    config = declaration.resolve(declaration.declared(cluster))
    path = os.path.abspath(path or f"{config['pki']['directory']}/admin/emergency")
    try:
        admin.emergency(config, path, days)
    except ValueError as exc:
        return RUNNER.failed(str(exc))
    RUNNER.show(EMERGENCY.format(hours=24 * days), aside=True)
    return path


@RUNNER.command()
def last(cluster: KnownName = None, **environments: Any) -> Record:
    """
    Show the summary of the last run that could change a controller, such as a rollout, renewal or rotation. If there is none,
    show the newest record, even of a dry run. A plain ``state.apply`` is never shown.

    cluster, saltenv, pillarenv
        See ``deploy``.

    Returns the record. If the run is still in progress, shows its progress and exits with 2. Otherwise exits with the run's own
    status, or with 1 if there is no record.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.last
    """
    record = store.last_rollout(_record_dir(cluster, **environments))
    heading = f"The last {summary.noun(record)} started at {record.get('started')}."
    RUNNER.show(record.get("error") or f"{heading}\n\n{messages.for_cluster(summary.summary(record), cluster)}")
    if "error" not in record and summary.is_running(record):
        record["retcode"] = 2
    return RUNNER.answer(record)


@RUNNER.command()
def history(cluster: KnownName = None, limit: Annotated[int, arguments.integer(1, 10**9)] = 20, **environments: Any) -> Record:
    """
    List the runs that have changed something, newest last: time, user or timer, command, plan, what changed, and the result.

    limit
        How many of the newest runs to list (default 20).
    cluster, saltenv, pillarenv
        See ``deploy``.

    A run that failed, was stopped or was killed is listed if it had changed something by then. Plans, previews, refused runs and
    runs with nothing to do are not listed, and a plain ``state.apply`` leaves no record. With ``--out=json``, the runs are in
    ``history`` (docs/change.md). The command asks no minion. A damaged record is named in a warning, and the exit status stays 0.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.history
        salt-run k8s_rollout.history limit=500 --out=json
    """
    return RUNNER.answer(past.show(cluster, limit, RUNNER.declaration(**environments)))


@RUNNER.command()
def report(record: Name = "last", path: OutputFile = None, cluster: KnownName = None, **environments: Any) -> str | Record:
    """
    Write a rollout's record as one HTML page for a desktop or phone browser: timeline, changes, failures, and certificates by
    days left. The page needs no network and contains no scripts.

    record
        Name of a record in ``rollout:record_dir``, such as ``rollout-20261217T204409Z`` (default: the newest).
    path
        Output file (default: next to the record).
    cluster, saltenv, pillarenv
        See ``deploy``.

    Returns the page's path. For a running rollout, the page shows the progress so far. Exits with 1 if the record does not exist
    or the page cannot be written.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.report
        salt-run k8s_rollout.report rollout-20261217T204409Z path=/tmp/rollout.html
    """
    source = store.path_of(_record_dir(cluster, **environments), record)
    return page.write(source, store.load(source), path)


@RUNNER.command()
def scheduled(
    task: Annotated[str | None, _one_of("renewal", "master-backup", "drill")] = None,
    cluster: OptionalName = None,
    test: Test = None,
    **environments: Any,
) -> Record:
    """
    Run a scheduled task now, as the timers of ``tools/configure-master`` do (docs/schedule.md).

    task
        ``renewal``, ``master-backup`` or ``drill`` (default: each task that has been due since it last succeeded).
    cluster
        Cluster name (default: all clusters, each in its own process and with its own time limit).
    test, saltenv, pillarenv
        See ``deploy``.

    A scheduled renewal does what ``renew`` does, but first waits for minions to reconnect. If a task fails, the command exits
    with 1, and status and metrics report the failure until a later run succeeds.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_rollout.scheduled renewal
    """
    return RUNNER.answer(unattended.run(task, *_prepare(Workflow.RENEW, cluster, test=test, **environments)))


def _given(**options: Any) -> dict[str, Any]:
    return {name: value for name, value in options.items() if value}


def _run(workflow: Workflow, **values: Any) -> Record:
    return RUNNER.answer(execution.run(*_prepare(workflow, **values)))


def _prepare(
    workflow: Workflow,
    cluster: str | None = None,
    pillar: Overrides = None,
    test: bool | None = None,
    saltenv: str | None = None,
    pillarenv: str | None = None,
    ignore: Checks = None,
    **values: Any,
) -> tuple[Request, Declaration]:
    """
    Return the request and the declaration for a workflow, and sync the master unless this is a dry run.

    Raises ConfigError for an invalid ``pillar``, before anything is changed.
    """
    overrides, declaration = pillar or {}, RUNNER.declaration(saltenv, pillarenv)
    request.refuse_unread(workflow, overrides, reads_reboot=False)
    if workflow is not Workflow.REHEARSE:
        request.validate_overrides(overrides)
    wanted = Request(
        workflow,
        cluster=cluster or request.parse_cluster(overrides.get(clusters.CLUSTER)),
        pillar=request.with_ignored(overrides, ignore or ()),
        test=bool(__opts__.get("test") if test is None else test),
        overrule_test=test is False,
        saltenv=declaration.saltenv,
        pillarenv=pillarenv,
        **request.parse_arguments(request.meant_for(workflow, overrides), **values),
    )
    if not wanted.test:
        RUNNER.sync(declaration)
    return wanted, declaration


def _record_dir(cluster: str | None, **environments: Any) -> str:
    return RUNNER.declaration(**environments).record_dir(cluster)
