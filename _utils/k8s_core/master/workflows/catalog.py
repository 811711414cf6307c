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
from k8s_core.model.request import Workflow


class Entry(NamedTuple):
    steps: Steps
    noun: str  # what a run of the workflow is called, in messages and in the record's ``what``


WORKFLOWS = {
    Workflow.DEPLOY: Entry(deploy.deploy, "rollout"),
    Workflow.REHEARSE: Entry(rehearse.rehearse, "rehearsal"),
    Workflow.RENEW: Entry(deploy.renew, "renewal"),
    Workflow.CONTROLLERS: Entry(deploy.controllers, "survey"),
    Workflow.PKI: Entry(deploy.pki, "preparation"),
    Workflow.ROTATE_CA: Entry(rotate.rotate_ca, "rotation"),
    Workflow.ROTATE_SERVICE_ACCOUNT: Entry(rotate.rotate_service_account, "rotation"),
    Workflow.ROTATE_ISSUER: Entry(apiserver.rotate_issuer, "rotation"),
    Workflow.ROTATE_ENCRYPTION: Entry(apiserver.rotate_encryption, "rotation"),
    Workflow.EVICT: Entry(evict.evict, "eviction"),
    Workflow.BACKUP: Entry(maintenance.backup, "backup"),
    Workflow.BACKUPS: Entry(maintenance.backups, "listing"),
    Workflow.DRILL: Entry(maintenance.drill, "drill"),
    Workflow.EXTRACT: Entry(maintenance.extract, "extraction"),
    Workflow.RESTORE: Entry(restore.restore, "restore"),
    Workflow.DEFRAGMENT: Entry(maintenance.defragment, "defragmentation"),
    Workflow.WORKER: Entry(maintenance.worker, "preparation"),
    Workflow.STATUS: Entry(repair.status, "status"),
    Workflow.REPAIR: Entry(repair.repair, "repair"),
    Workflow.ABANDON: Entry(abandon.abandon, "abandonment"),
    Workflow.ADOPT: Entry(adopt.adopt, "adoption"),
    Workflow.RENEW_LEFTOVERS: Entry(leftovers.renew_leftovers, "renewal of leftovers"),
    Workflow.REBOOT: Entry(reboot.reboot, "reboot"),
    Workflow.MIGRATE: Entry(upgrade.migrate, "migration"),
    Workflow.SUPPORT: Entry(repair.support, "support archive"),
    Workflow.KUBECONFIG: Entry(maintenance.kubeconfig, "kubeconfig"),
}
