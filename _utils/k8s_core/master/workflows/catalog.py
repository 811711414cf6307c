"""This module lists all workflows by name, and the phases of the short ones."""

from typing import NamedTuple

from k8s_core.master.actions import phases as nodes
from k8s_core.master.adoption import upkeep
from k8s_core.master.backup import phases as backups
from k8s_core.master.backup.objects import ExtractObjects
from k8s_core.master.backup.steps import BackUpFirst, ListBackups, WriteBackup
from k8s_core.master.controllers import departure, maintenance
from k8s_core.master.controllers.certificates import AwaitCertificates, IssueCertificates
from k8s_core.master.controllers.steps import Survey
from k8s_core.master.controllers.upgrade import MigrateObjects
from k8s_core.master.diagnosis.status import ShowStatus
from k8s_core.master.diagnosis.support import WriteArchive
from k8s_core.master.engine.step import Phases, When
from k8s_core.master.nodes import manual
from k8s_core.master.preflight import pending, refusals
from k8s_core.master.workflows import deploy, operations, rotations
from k8s_core.model.runs.request import Workflow

REHEARSE = (maintenance.check_rehearsable, Survey(), nodes.check_declaration, refusals.refuse_unsafe_change, maintenance.rehearse)
MIGRATE = (Survey(), maintenance.require_one_release, When(maintenance.are_synced).then(BackUpFirst(), MigrateObjects()))
DEFRAGMENT = (maintenance.refuse_external_etcd, Survey(), maintenance.defragment)
BACKUP = (pending.survey_for_backup, WriteBackup(), backups.supply_keys, backups.remind_of_identity)
WORKER = (manual.prepare, When(backups.have_keys_on_controllers).then(Survey(required=False), backups.refresh_keys))


class CatalogEntry(NamedTuple):
    phases: Phases
    noun: str  # what a run of the workflow is called, in messages and in the record's ``what``


WORKFLOWS = {
    Workflow.DEPLOY: CatalogEntry(deploy.DEPLOY, "rollout"),
    Workflow.REHEARSE: CatalogEntry(REHEARSE, "rehearsal"),
    Workflow.RENEW: CatalogEntry(deploy.RENEW, "renewal"),
    Workflow.CONTROLLERS: CatalogEntry([Survey()], "survey"),
    Workflow.PKI: CatalogEntry([Survey(), departure.check, IssueCertificates(), AwaitCertificates()], "preparation"),
    Workflow.ROTATE_CA: CatalogEntry(rotations.ROTATE, "rotation"),
    Workflow.ROTATE_SERVICE_ACCOUNT: CatalogEntry(rotations.ROTATE, "rotation"),
    Workflow.ROTATE_ISSUER: CatalogEntry(rotations.ROTATE_ISSUER, "rotation"),
    Workflow.ROTATE_ENCRYPTION: CatalogEntry(rotations.ROTATE_ENCRYPTION, "rotation"),
    Workflow.EVICT: CatalogEntry(rotations.EVICT, "eviction"),
    Workflow.BACKUP: CatalogEntry(BACKUP, "backup"),
    Workflow.BACKUPS: CatalogEntry([ListBackups()], "listing"),
    Workflow.DRILL: CatalogEntry([Survey(required=False), backups.drill], "drill"),
    Workflow.EXTRACT: CatalogEntry([Survey(required=False), ExtractObjects("Extract the objects")], "extraction"),
    Workflow.RESTORE: CatalogEntry(operations.RESTORE, "restore"),
    Workflow.DEFRAGMENT: CatalogEntry(DEFRAGMENT, "defragmentation"),
    Workflow.WORKER: CatalogEntry(WORKER, "preparation"),
    Workflow.STATUS: CatalogEntry([ShowStatus()], "status"),
    Workflow.REPAIR: CatalogEntry(operations.REPAIR, "repair"),
    Workflow.ABANDON: CatalogEntry(operations.ABANDON, "abandonment"),
    Workflow.ADOPT: CatalogEntry(operations.ADOPT, "adoption"),
    Workflow.RENEW_LEFTOVERS: CatalogEntry([Survey(members=False), upkeep.on_request], "renewal of leftovers"),
    Workflow.REBOOT: CatalogEntry(operations.REBOOT, "reboot"),
    Workflow.MIGRATE: CatalogEntry(MIGRATE, "migration"),
    Workflow.SUPPORT: CatalogEntry([WriteArchive("Write the support archive")], "support archive"),
    Workflow.KUBECONFIG: CatalogEntry([maintenance.write_user_kubeconfig], "kubeconfig"),
}
