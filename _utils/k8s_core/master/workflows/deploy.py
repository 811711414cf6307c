"""This module lists the phases of a rollout, which brings the cluster to the state that the pillar declares."""

from k8s_core.master.adoption import upkeep as leftovers
from k8s_core.master.backup import phases as backups
from k8s_core.master.controllers import departure, fallback
from k8s_core.master.controllers import phases as controllers
from k8s_core.master.engine.step import When, set_fallback
from k8s_core.master.nodes import dns, manifests, rescue
from k8s_core.master.nodes import phases as nodes
from k8s_core.master.preflight import refusals

RENEW_AFTER_FAILURE = set_fallback(
    When(fallback.is_due, fallback.TITLE).then(fallback.renew_controllers, leftovers.renew, nodes.renew_certificates),
)
NO_FALLBACK = set_fallback()

DEPLOY = (
    RENEW_AFTER_FAILURE,
    controllers.survey,
    nodes.check_declaration,
    refusals.refuse_unsafe_change,
    manifests.check,
    dns.check,
    controllers.issue_certificates,
    nodes.preflight,
    controllers.announce_plan,
    When(controllers.are_outdated, "Update the controllers").then(
        controllers.rehearse,
        backups.back_up,
        controllers.begin_change,
        backups.add_new_keys,
        controllers.update,
        nodes.remove_from_former_controllers,
        controllers.remove_former,
        controllers.check_health,
    ),
    departure.report_unreached,
    controllers.record_cluster,
    backups.refresh_keys,
    controllers.end_change,
    When(leftovers.is_renewal).then(leftovers.renew),
    nodes.renew_certificates,
    NO_FALLBACK,  # every certificate is renewed by now, before any node is updated
    nodes.keep_connected,
    When(nodes.are_deployed, "Update the nodes").then(
        nodes.plan,
        nodes.recover,
        nodes.prepare_machines,
        nodes.check_files,
        nodes.put_into_service,
        nodes.install,
        dns.update_early,  # a failure is reported at the end, so neither DNS nor a node holds up the other
        nodes.update_kubelets,
        nodes.update_credentials,
        nodes.recheck,
        nodes.remove,
        backups.refresh_keys_of_nodes,
    ),
    manifests.apply,
    When(nodes.are_deployed, "Update the nodes").then(
        nodes.update_cni_plugins,  # last, or a bad package would block every change of the pillar
        nodes.report_gaps,
    ),
    dns.update,
    nodes.check_after_member_change,
    controllers.remind_of_migration,
    When(leftovers.is_renewal).then(leftovers.report),
    nodes.verdict,
    manifests.verdict,
    dns.verdict,
)

# Other workflows end with a rollout, where a refusal would leave the cluster half changed. They have their own summary, too.
CHECKS = (nodes.check_declaration, refusals.refuse_unsafe_change, nodes.preflight)
ADD_ONS = (manifests.check, manifests.apply, manifests.verdict, dns.check, dns.update, dns.verdict)
ONLY_IN_DEPLOY = (*CHECKS, *ADD_ONS, RENEW_AFTER_FAILURE, controllers.end_change, controllers.remind_of_migration, nodes.verdict)
ROLLOUT = tuple(phase for phase in DEPLOY if phase not in ONLY_IN_DEPLOY)

# After a restore or a replacement of keys, nodes may be cut off.
BRING_NODES_ALONG = (
    rescue.end_operation,
    When(rescue.has_missing_kubelets).then(rescue.install_missing, backups.refresh_keys_of_nodes),
    rescue.require_connected,
)
