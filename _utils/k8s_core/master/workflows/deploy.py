"""This module lists the phases of a deploy, which rolls out the pillar, and of the rollouts of the deployed configuration."""

from k8s_core.master.adoption import upkeep as leftovers
from k8s_core.master.backup import phases as backups
from k8s_core.master.controllers import departure, fallback, pinning, recording
from k8s_core.master.controllers import phases as controllers
from k8s_core.master.engine.step import When, set_fallback
from k8s_core.master.nodes import dns, manifests, rescue
from k8s_core.master.nodes import phases as nodes
from k8s_core.master.preflight import approval, former_keys, refusals, strangers

RENEW_AFTER_FAILURE = set_fallback(
    When(fallback.is_due, fallback.TITLE).then(fallback.renew_controllers, leftovers.renew, nodes.renew_certificates),
)
NO_FALLBACK = set_fallback()

CONTROL_PLANE = (
    controllers.announce_plan,
    controllers.pin_programs,
    When(controllers.are_outdated, "Update the controllers").then(
        controllers.rehearse,
        backups.back_up,
        controllers.begin_change,
        When(controllers.change_members).then(recording.of_machines),
        backups.add_new_keys,
        controllers.update,
        nodes.remove_from_former_controllers,
        controllers.remove_former,
        controllers.check_health,
    ),
    pinning.hand_out,
    departure.report_unreached,
    controllers.record_cluster,
)

DEPLOY = (
    RENEW_AFTER_FAILURE,
    backups.remind_of_identity,
    controllers.survey,
    strangers.report,
    approval.check,
    nodes.check_declaration,
    refusals.refuse_unsafe_change,
    manifests.check,
    dns.check,
    controllers.issue_certificates,
    nodes.preflight,
    *CONTROL_PLANE,
    former_keys.note_deployed,
    recording.of_control_plane,
    backups.refresh_keys,
    controllers.end_change,
    nodes.renew_certificates,
    NO_FALLBACK,  # every certificate is renewed by now, before any node is updated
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
        nodes.recheck,
        nodes.remove,
    ),
    recording.of_all,
    backups.refresh_keys_of_nodes,
    manifests.apply,
    When(nodes.exist, "Update the nodes").then(
        nodes.update_cni_plugins,  # last, or a bad package would block every change of the pillar
        nodes.report_gaps,
    ),
    dns.update,
    recording.report,
    nodes.check_after_member_change,
    controllers.remind_of_migration,
    nodes.verdict,
    manifests.verdict,
    dns.verdict,
)

RENEW = (
    RENEW_AFTER_FAILURE,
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
    nodes.renew_certificates,
    NO_FALLBACK,
    nodes.keep_connected,
    When(leftovers.is_renewal).then(leftovers.report),
    nodes.verdict,
)

# The end of other workflows. It has no checks, because a refusal would leave the cluster half changed.
ROLLOUT = (
    controllers.survey,
    controllers.issue_certificates,
    *CONTROL_PLANE,
    recording.of_control_plane,
    backups.refresh_keys,
    nodes.renew_certificates,
    nodes.keep_connected,
    nodes.check_after_member_change,
)

# After a restore or a replacement of keys, nodes may be cut off.
BRING_NODES_ALONG = (
    rescue.end_operation,
    When(rescue.has_missing_kubelets).then(rescue.install_missing, backups.refresh_keys_of_nodes),
    rescue.require_connected,
)
