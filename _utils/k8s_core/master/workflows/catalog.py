"""This module lists all workflows by name."""

from typing import NamedTuple

from k8s_core.master.engine.loop import Steps
from k8s_core.master.workflows import (
    abandon,
    adopt,
    apiserver,
    deploy,
    evict,
    leftovers,
    maintenance,
    reboot,
    rehearse,
    repair,
    restore,
    rotate,
    upgrade,
)
from k8s_core.model.runs.request import Workflow


class CatalogEntry(NamedTuple):
    steps: Steps
    noun: str  # what a run of the workflow is called, in messages and in the record's ``what``


WORKFLOWS = {
    Workflow.DEPLOY: CatalogEntry(deploy.deploy, "rollout"),
    Workflow.REHEARSE: CatalogEntry(rehearse.rehearse, "rehearsal"),
    Workflow.RENEW: CatalogEntry(deploy.renew, "renewal"),
    Workflow.CONTROLLERS: CatalogEntry(deploy.controllers, "survey"),
    Workflow.PKI: CatalogEntry(deploy.pki, "preparation"),
    Workflow.ROTATE_CA: CatalogEntry(rotate.rotate_ca, "rotation"),
    Workflow.ROTATE_SERVICE_ACCOUNT: CatalogEntry(rotate.rotate_service_account, "rotation"),
    Workflow.ROTATE_ISSUER: CatalogEntry(apiserver.rotate_issuer, "rotation"),
    Workflow.ROTATE_ENCRYPTION: CatalogEntry(apiserver.rotate_encryption, "rotation"),
    Workflow.EVICT: CatalogEntry(evict.evict, "eviction"),
    Workflow.BACKUP: CatalogEntry(maintenance.backup, "backup"),
    Workflow.BACKUPS: CatalogEntry(maintenance.backups, "listing"),
    Workflow.DRILL: CatalogEntry(maintenance.drill, "drill"),
    Workflow.EXTRACT: CatalogEntry(maintenance.extract, "extraction"),
    Workflow.RESTORE: CatalogEntry(restore.restore, "restore"),
    Workflow.DEFRAGMENT: CatalogEntry(maintenance.defragment, "defragmentation"),
    Workflow.WORKER: CatalogEntry(maintenance.worker, "preparation"),
    Workflow.STATUS: CatalogEntry(repair.status, "status"),
    Workflow.REPAIR: CatalogEntry(repair.repair, "repair"),
    Workflow.ABANDON: CatalogEntry(abandon.abandon, "abandonment"),
    Workflow.ADOPT: CatalogEntry(adopt.adopt, "adoption"),
    Workflow.RENEW_LEFTOVERS: CatalogEntry(leftovers.renew_leftovers, "renewal of leftovers"),
    Workflow.REBOOT: CatalogEntry(reboot.reboot, "reboot"),
    Workflow.MIGRATE: CatalogEntry(upgrade.migrate, "migration"),
    Workflow.SUPPORT: CatalogEntry(repair.support, "support archive"),
    Workflow.KUBECONFIG: CatalogEntry(maintenance.kubeconfig, "kubeconfig"),
}
