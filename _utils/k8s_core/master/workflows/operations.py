"""This module lists the phases of a restore, a repair, an adoption and a reboot, and those that abandon an operation."""

from k8s_core.master.actions import rebooting
from k8s_core.master.addons import dns_spread, dns_watch
from k8s_core.master.adoption import phases as adoption
from k8s_core.master.adoption.steps import AwaitFinish
from k8s_core.master.backup import restoration
from k8s_core.master.controllers.rotation import CancelRotation
from k8s_core.master.controllers.steps import Survey
from k8s_core.master.diagnosis import repair
from k8s_core.master.diagnosis.status import Diagnose
from k8s_core.master.engine import abandonment
from k8s_core.master.engine.step import When
from k8s_core.master.nodes.inventory import SurveyNodes
from k8s_core.master.preflight import pending
from k8s_core.master.workflows.deploy import BRING_NODES_ALONG, ROLLOUT
from k8s_core.model.runs.operation import OperationKind

RESTORE = (
    restoration.check_source,
    Survey(pending=True, members=False),
    pending.check(),
    restoration.preview,
    When(restoration.is_confirmed).then(restoration.restore_data, *ROLLOUT, *BRING_NODES_ALONG),
)

REPAIR = (Survey(pending=True), Diagnose(), repair.repair, *ROLLOUT)

ADOPT = (
    adoption.survey_controllers,
    When(adoption.begins).then(adoption.import_keys, adoption.take_over, *ROLLOUT, AwaitFinish("Keep the way back")),
    When(adoption.finishes).then(adoption.require_adopted, pending.check(), adoption.remove_predecessors, *ROLLOUT, adoption.end),
)

REBOOT = (
    rebooting.check_arguments,
    rebooting.check_controllers,
    dns_watch.refuse_unfinished,
    SurveyNodes(),
    rebooting.reboot,
    dns_spread.after_reboot,
)

ABANDON = (
    Survey(required=False),
    abandonment.choose,
    When(abandonment.of(OperationKind.RESTORE)).then(restoration.abandon),  # which asks by itself, and ends the run
    When(abandonment.of(OperationKind.ROTATION)).then(Survey(pending=True), pending.check(is_rotation=True)),
    When(abandonment.of(OperationKind.ADOPTION)).then(adoption.check_way_back),
    abandonment.ask,
    When(abandonment.of(OperationKind.ADOPTION)).then(adoption.give_back),
    When(abandonment.of(OperationKind.REBOOT)).then(rebooting.start_interrupted, rebooting.release_nodes),
    When(abandonment.of(OperationKind.ROTATION)).then(CancelRotation("Archive the new keys")),
    abandonment.forget,
    When(abandonment.of(OperationKind.ROTATION)).then(*ROLLOUT),
)
