"""This module lists the phases that replace CAs, keys and the issuer of tokens."""

from k8s_core.master.backup import phases as backups
from k8s_core.master.backup.steps import BackUpFirst
from k8s_core.master.controllers import recording
from k8s_core.master.controllers.certificates import AwaitCertificates, IssueCertificates
from k8s_core.master.controllers.steps import Survey
from k8s_core.master.engine import operations
from k8s_core.master.engine.step import When
from k8s_core.master.preflight import pending
from k8s_core.master.rotations import apiserver, encryption, overlap, replacement
from k8s_core.master.workflows.deploy import BRING_NODES_ALONG, ROLLOUT
from k8s_core.model.runs.operation import OperationKind

WITH_OVERLAP = (
    overlap.check_arguments,
    Survey(pending=True),
    pending.check(is_rotation=True),
    overlap.begin,
    overlap.includes("trust").then(overlap.advance("trust"), When(overlap.is_real).then(*ROLLOUT)),
    overlap.includes("sign").then(overlap.advance("sign"), When(overlap.is_real).then(*ROLLOUT, overlap.renew_leftovers)),
    overlap.await_dependents,
    overlap.includes("drop").then(overlap.advance("drop"), When(overlap.is_real).then(*ROLLOUT)),
    overlap.includes("end").then(
        When(overlap.is_real).then(overlap.name_missed_nodes, overlap.advance("end"), backups.refresh_keys)
    ),
)

WITHOUT_OVERLAP = (
    replacement.confirm_rotation,
    Survey(pending=True),
    replacement.check_pending_changes,
    BackUpFirst(required=False),
    operations.begin(OperationKind.KEY_REPLACEMENT, "replacement of keys", ""),  # its command is read from the stage files
    replacement.replace_keys,
    *ROLLOUT,
    replacement.finish,
    backups.refresh_keys,
    replacement.check_shared_address,
    *BRING_NODES_ALONG,
)

ROTATE = (When(overlap.is_requested).then(*WITH_OVERLAP), When(replacement.is_requested).then(*WITHOUT_OVERLAP))

EVICT = (
    replacement.confirm_eviction,
    Survey(pending=True),
    replacement.check_pending_changes,
    When(replacement.must_resume_encryption).then(encryption.replace_exposed),
    BackUpFirst(required=False),
    replacement.remove_machine,
    When(replacement.has_keys).then(replacement.replace_keys),
    *ROLLOUT,
    When(replacement.has_keys).then(replacement.finish, backups.refresh_keys),
    encryption.record_rest,
    When(replacement.has_keys).then(replacement.check_shared_address),
    replacement.list_access,
    *BRING_NODES_ALONG,
    encryption.finish_eviction,
    encryption.report_rest,
)

ROTATE_ISSUER = (
    Survey(pending=True),
    pending.check(is_rotation=True, own=[{"kind": "flag", "name": apiserver.ISSUER}]),
    IssueCertificates(),
    AwaitCertificates(),
    apiserver.accept_issuer,
    *ROLLOUT,
    apiserver.report_issuer,
)

ROTATE_ENCRYPTION = (
    Survey(pending=True),
    pending.check(is_rotation=True, own=[encryption.FILE_CHANGE]),
    encryption.rotate,
    recording.of_command,
)
