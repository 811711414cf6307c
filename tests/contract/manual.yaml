# Written by tests/support/interface.py. A release does not change: never edit this file to make a test pass.
commit: 4ddd553
version: 1.3.0
runners:
  k8s_csr.sign: (cluster=None, *, test=False, saltenv=None, pillarenv=None)
  k8s_release.pin: (release=None, *, etcd=None, path=None, cluster=None, verify=True, saltenv=None, pillarenv=None)
  k8s_rollout.deploy: (cluster=None, *, pillar=None, test=None, saltenv=None, pillarenv=None, confirm=False, remove=None, ignore=None, skip=None, batch_size=None)
  k8s_rollout.fleet: (names='all', *, at_once=1, pillar=None, test=None, saltenv=None, pillarenv=None, ignore=None)
  k8s_rollout.plan: (cluster=None, *, pillar=None, saltenv=None, pillarenv=None, ignore=None, skip=None, batch_size=None)
  k8s_rollout.rehearse: (cluster=None, *, pillar=None, saltenv=None, pillarenv=None, ignore=None)
  k8s_rollout.renew: (cluster=None, *, force=False, pillar=None, test=None, saltenv=None, pillarenv=None, ignore=None)
  k8s_rollout.renew_leftovers: (*, confirm=None, force=False, cluster=None, pillar=None, test=None, saltenv=None, pillarenv=None, ignore=None)
  k8s_rollout.rotate_ca: (authority, *, until=None, overlap=True, confirm=False, cluster=None, pillar=None, test=None, ignore_pods=False, saltenv=None, pillarenv=None, ignore=None)
  k8s_rollout.rotate_service_account: (cluster=None, *, until=None, overlap=True, confirm=False, pillar=None, test=None, ignore_pods=False, saltenv=None, pillarenv=None, ignore=None)
  k8s_rollout.rotate_issuer: (cluster=None, *, pillar=None, test=None, saltenv=None, pillarenv=None, ignore=None)
  k8s_rollout.rotate_encryption: (cluster=None, *, pillar=None, test=None, saltenv=None, pillarenv=None, ignore=None)
  k8s_rollout.defragment: (cluster=None, *, pillar=None, test=None, saltenv=None, pillarenv=None, ignore=None)
  k8s_rollout.evict: (minion, *, confirm=False, since='', cluster=None, pillar=None, test=None, saltenv=None, pillarenv=None, ignore=None)
  k8s_rollout.worker: (name, address, *, server='', cluster=None, pillar=None, test=None, saltenv=None, pillarenv=None, ignore=None)
  k8s_rollout.backup: (cluster=None, *, pillar=None, test=None, saltenv=None, pillarenv=None, ignore=None)
  k8s_rollout.backups: (cluster=None, *, pillar=None, saltenv=None, pillarenv=None, ignore=None)
  k8s_rollout.drill: (*, file=None, identity='', signer='', cluster=None, pillar=None, test=None, saltenv=None, pillarenv=None, ignore=None)
  k8s_rollout.extract: (file, *, namespace=None, kind=None, name=None, output=None, identity='', signer='', cluster=None, pillar=None, test=None, saltenv=None, pillarenv=None, ignore=None)
  k8s_rollout.unpack: (file, directory, *, identity='', signer='', saltenv=None, pillarenv=None)
  k8s_rollout.restore: (file=None, *, confirm=None, former=None, cluster=None, pillar=None, saltenv=None, pillarenv=None, identity='', signer='', ignore=None, **options)
  k8s_rollout.status: (cluster=None, *, timeout_s=request.STATUS_S, saltenv=None, pillarenv=None)
  k8s_rollout.repair: (*, confirm=False, cluster=None, pillar=None, test=None, saltenv=None, pillarenv=None, ignore=None)
  k8s_rollout.reboot: (nodes=None, *, confirm=False, if_required=False, sls=None, timeout_s=900, cluster=None, pillar=None, test=None, saltenv=None, pillarenv=None, ignore=None, skip=None, batch_size=None)
  k8s_rollout.adopt: (nodes=None, *, confirm=False, path=None, until=None, finish=False, cluster=None, pillar=None, test=None, saltenv=None, pillarenv=None, ignore=None)
  k8s_rollout.abandon: (operation=None, *, confirm=False, cluster=None, pillar=None, test=None, saltenv=None, pillarenv=None, ignore=None)
  k8s_rollout.migrate: (cluster=None, *, pillar=None, test=None, saltenv=None, pillarenv=None, ignore=None)
  k8s_rollout.support: (*, path=None, cluster=None, saltenv=None, pillarenv=None)
  k8s_rollout.kubeconfig: (user, *, groups=None, days=1, path=None, cluster=None, pillar=None, test=None, saltenv=None, pillarenv=None, ignore=None)
  k8s_rollout.emergency_kubeconfig: (*, path=None, days=1, cluster=None, saltenv=None, pillarenv=None)
  k8s_rollout.last: (cluster=None, *, saltenv=None, pillarenv=None)
  k8s_rollout.report: (record='last', *, path=None, cluster=None, saltenv=None, pillarenv=None)
  k8s_rollout.scheduled: (task=None, *, cluster=None, test=None, saltenv=None, pillarenv=None)
modules:
  k8s_about.functions: ()
  k8s_archive.listed: (directory, name='**')
  k8s_archive.restore: (directory, name, source=None)
  k8s_certificate.expiry: (*, within_days=None, short_lived=False)
  k8s_component.retry: (name)
  k8s_component.start: ()
  k8s_config.load: (*, defaults=None, fresh=False)
  k8s_encryption.live: ()
  k8s_encryption.left: (*, row=None)
  k8s_etcd.members: (*, name='etcd')
  k8s_etcd.quarantine: (key, *, test=False, force=False)
  k8s_etcd.unquarantine: (file, *, test=False, replace=False)
  k8s_formula.stale: (*, saltenv='base')
  k8s_health.status: ()
  k8s_health.metrics: (path=None)
  k8s_node.metrics: (path=None)
  k8s_preflight.publish: (*, components=None)
  k8s_review.listed: (*, since='')
  k8s_rotation.status: (directory)
  k8s_salt.errors: (*, only_unsafe=False)
states:
  k8s_health.ready: (name, components, *, timeout_s=75, mended_before=False, endpoint=None)
  k8s_kubeconfig.managed: (name, server, cluster, user, authority, certificate, key, *, embed=True, mode='0600', owner=None, group=None, keep=None, mended_before=False)
  k8s_object.applied: (name, api, document)
  k8s_object.files_applied: (name, api)
  k8s_pki.rotated: (name, pki, authorities, step)
  k8s_pki.exchanged: (name, pki, authorities)
exit_statuses:
  - 0
  - 1
  - 2
  - 3
json:
  record:
    - archive
    - backup
    - backups
    - certificates
    - clusters
    - error
    - kubeconfig
    - missing
    - nodes
    - others
    - pending
    - problems
    - result
    - rolls
    - runs
    - seconds
    - set_aside
    - signer
    - started
    - status
    - steps
    - test
    - turn
    - unfinished
    - unknown
    - waves
    - what
    - workloads
  record.rows:
    - changes
    - component
    - from
    - node
    - result
    - seconds
    - to
  record.steps:
    - name
    - nodes
    - result
    - seconds
  record.failures:
    - node
    - said
    - state
  record.progress:
    - component
    - node
    - ok
    - said
  record.backups:
    - cluster
    - complete
    - name
    - path
    - proven
    - quorum
    - release
    - revision
    - size
  record.kubeconfig:
    - authority
    - groups
    - path
    - user
  record.problems:
    - cause
    - message
    - next
    - nodes
    - runbook
  record.status:
    - backup
    - certificate
    - destination
    - etcd
    - nodes
    - notes
    - releases
    - tasks
    - unfinished
  progress event:
    - component
    - job
    - said
  k8s_certificate.expiry:
    - days
    - subject
    - until
  k8s_csr.sign:
    - error
    - requests
  k8s_encryption.live:
    - declared
    - elsewhere
    - providers
    - serves
  k8s_etcd.members:
    - faults
    - members
  k8s_etcd.members.members:
    - id
    - name
    - started
  k8s_health.status:
    - clock
    - disk
    - endpoint
    - pillar
  k8s_rollout.fleet:
    - clusters
    - error
sls:
  - kubernetes_controller
  - kubernetes_controller.apiserver
  - kubernetes_controller.binaries
  - kubernetes_controller.certificates
  - kubernetes_controller.clean
  - kubernetes_controller.encryption
  - kubernetes_controller.orchestrate.backup
  - kubernetes_controller.orchestrate.controllers
  - kubernetes_controller.orchestrate.defragment
  - kubernetes_controller.orchestrate.deploy
  - kubernetes_controller.orchestrate.drill
  - kubernetes_controller.orchestrate.evict
  - kubernetes_controller.orchestrate.migrate
  - kubernetes_controller.orchestrate.pki
  - kubernetes_controller.orchestrate.reboot
  - kubernetes_controller.orchestrate.renew
  - kubernetes_controller.orchestrate.repair
  - kubernetes_controller.orchestrate.restore
  - kubernetes_controller.orchestrate.rotate_ca
  - kubernetes_controller.orchestrate.rotate_encryption
  - kubernetes_controller.orchestrate.rotate_issuer
  - kubernetes_controller.orchestrate.rotate_service_account
  - kubernetes_controller.orchestrate.worker
  - kubernetes_controller.worker
metrics:
  - kubernetes_controller_asked_timestamp_seconds
  - kubernetes_controller_backup_timestamp_seconds
  - kubernetes_controller_certificate_remaining_seconds
  - kubernetes_controller_cut_off
  - kubernetes_controller_dns_ready_endpoints
  - kubernetes_controller_endpoint_holders
  - kubernetes_controller_failed
  - kubernetes_controller_free_bytes
  - kubernetes_controller_healthy
  - kubernetes_controller_namespace_restricted
  - kubernetes_controller_node_asked_timestamp_seconds
  - kubernetes_controller_node_at_risk
  - kubernetes_controller_node_certificate_expiry_timestamp_seconds
  - kubernetes_controller_node_check_passed
  - kubernetes_controller_node_healthy
  - kubernetes_controller_node_ready
  - kubernetes_controller_node_sandbox_failing
  - kubernetes_controller_node_traffic_passed
  - kubernetes_controller_pending
  - kubernetes_controller_proven_backup_timestamp_seconds
  - kubernetes_controller_release_info
  - kubernetes_controller_task_due_timestamp_seconds
  - kubernetes_controller_task_failed
  - kubernetes_controller_task_success_timestamp_seconds
alerts:
  - ControllerAddressHolderCount
  - ControllerBackupUnproven
  - ControllerCAEnds
  - ControllerCertificateEnded
  - ControllerCertificateEnds
  - ControllerChangeFailed
  - ControllerCheckFails
  - ControllerDiskFillsUp
  - ControllerHealthUnknown
  - ControllerReleasesDiffer
  - ControllerRolloutStands
  - ControllerTaskFailed
  - ControllerTaskOverdue
  - EtcdChangesItsLeader
  - EtcdDiskIsSlow
  - EtcdHasNoLeader
  - EtcdIsNearlyFull
  - EtcdQuorumAtRisk
  - WorkerAtRisk
  - WorkerCertificateEnds
  - WorkerCheckFails
  - WorkerHealthUnknown
  - WorkerNotReady
  - WorkerStartsNoPods
  - WorkerTrafficFails
  - WorkerUnreachable
  - WorkersAllNotReady
  - WorkersWithoutDNS
command_line_pillar:
  - authority
  - batch_size
  - confirm
  - evict
  - force
  - ignore_pods
  - overlap
  - remove
  - scheduled
  - skip
  - until
top_level_pillar:
  - kubernetes_controller
  - kubernetes_controller_cluster
  - kubernetes_controller_clusters
  - kubernetes_controller_pki
  - kubernetes_controller_reboot
  - kubernetes_controller_restore
  - kubernetes_controller_schedule
  - kubernetes_controller_worker
  - kubernetes_worker
