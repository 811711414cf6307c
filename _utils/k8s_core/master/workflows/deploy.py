"""This module lists the phases of a deploy, which rolls out the pillar, and of the rollouts of the deployed configuration."""

from k8s_core.master.actions import phases as nodes
from k8s_core.master.actions import rescue
from k8s_core.master.addons import dns, dns_spread, dns_watch, manifests
from k8s_core.master.adoption import upkeep as leftovers
from k8s_core.master.backup import phases as backups
from k8s_core.master.controllers import departure, fallback, pinning, recording
from k8s_core.master.controllers import phases as controllers
from k8s_core.master.controllers.certificates import KeepCertificates
from k8s_core.master.controllers.steps import Survey
from k8s_core.master.engine.step import When, set_fallback
from k8s_core.master.preflight import approval, awaited_restore, former_keys, refusals, strangers

RENEW_CONTROLLERS = (fallback.renew_controllers, leftovers.renew)
PREPARE = (controllers.announce_plan, controllers.pin_programs)
UPDATE = (When(controllers.change_members).then(recording.of_machines), backups.add_new_keys, controllers.update)
CONCLUDE = (controllers.remove_former, controllers.check_health)
RECORD = (pinning.hand_out, departure.report_unreached, controllers.record_cluster)
IF_OUTDATED = When(controllers.are_outdated, "Update the controllers")

CONTROL_PLANE = (
    *PREPARE,
    IF_OUTDATED.then(controllers.rehearse, backups.back_up_once, KeepCertificates(), *UPDATE, *CONCLUDE),
    *RECORD,
)

DEPLOY = (
    set_fallback(When(fallback.is_due, fallback.TITLE).then(*RENEW_CONTROLLERS, nodes.renew_certificates)),
    nodes.list_at_end,
    backups.remind_of_identity,
    controllers.survey,
    strangers.report,
    approval.check,
    nodes.check_declaration,
    awaited_restore.refuse,
    refusals.refuse_unsafe_change,
    manifests.check,
    dns.check,
    controllers.issue_certificates,
    nodes.run_preflight,
    *PREPARE,
    IF_OUTDATED.then(
        controllers.rehearse,
        backups.back_up,
        KeepCertificates(),
        controllers.begin_change,
        *UPDATE,
        nodes.remove_from_former_controllers,
        *CONCLUDE,
    ),
    pinning.follow_pillar,
    *RECORD,
    former_keys.note_deployed,
    recording.of_control_plane,
    backups.refresh_keys,
    controllers.end_change,
    nodes.renew_certificates,
    set_fallback(),  # every certificate is renewed by now, before any node is updated
    When(nodes.exist, "Update the nodes").then(
        nodes.plan,
        nodes.recover,
        nodes.prepare_machines,
        nodes.check_files,
        recording.of_machines,
        nodes.put_into_service,
        nodes.install,
        dns.update_early,  # a failure is reported at the end, so neither DNS nor a node holds up the other
        nodes.update_kubelets,
        nodes.update_credentials,
        nodes.check_again,
        nodes.remove,
    ),
    recording.of_all,
    backups.refresh_keys_of_nodes,
    manifests.apply,
    When(nodes.exist, "Update the nodes").then(
        nodes.update_cni_plugins,  # last, or a bad package would block every change of the pillar
        nodes.report_gaps,
        nodes.forget_obsolete,
    ),
    dns.update,
    manifests.await_files,  # after CoreDNS, which their pods may need
    When(nodes.exist).then(nodes.await_workloads),  # after the add-ons, which may be their cure
    dns_spread.after_drains,
    recording.report,
    nodes.check_after_member_change,
    controllers.remind_of_migration,
    nodes.name_unrenewed,
    nodes.name_skipped,
)

RENEW = (
    set_fallback(When(fallback.is_due, fallback.TITLE).then(*RENEW_CONTROLLERS, nodes.require_certificates)),
    controllers.survey,
    When(fallback.may_have_edits).then(fallback.renew_beside_edits),
    When(fallback.has_no_edits).then(
        nodes.check_declaration,
        refusals.refuse_unsafe_change,
        controllers.issue_certificates,
        *CONTROL_PLANE,
        When(recording.exists).then(backups.refresh_keys),
    ),
    leftovers.renew,
    nodes.require_certificates,
    set_fallback(),
    nodes.keep_connected,
    dns_watch.remind,
    When(leftovers.is_renewal).then(leftovers.report),
)

# The end of other workflows. It has no checks, because a refusal would leave the cluster half changed.
ROLLOUT = (
    Survey(),
    controllers.issue_certificates,
    *CONTROL_PLANE,
    recording.of_command,
    backups.refresh_keys,
    nodes.renew_under_same_authorities,
    nodes.keep_connected,
    nodes.check_after_member_change,
    dns_watch.remind,
)

# After a restore or a replacement of keys, nodes may be cut off.
BRING_NODES_ALONG = (
    rescue.end_operation,
    When(rescue.has_missing_kubelets).then(rescue.install_missing, backups.refresh_keys_of_nodes),
    rescue.require_connected,
)
