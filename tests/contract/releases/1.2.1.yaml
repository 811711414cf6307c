# Written by tests/support/interface.py. A release does not change: never edit this file to make a test pass.
commit: ed972ca4
version: 1.2.1
modules:
  k8s_adoption.inspect: (recipient)
  k8s_adoption.record: ()
  k8s_adoption.stages: ()
  k8s_adoption.obstacles: ()
  k8s_adoption.finish: (authorities)
  k8s_adoption.purge: ()
  k8s_adoption.leftovers: ()
  k8s_adoption.new_keys: (paths, key_type)
  k8s_adoption.install: (renewals)
  k8s_adoption.proxy_server: ()
  k8s_adoption.connect: (url)
  k8s_archive.listed: (directory, name='**')
  k8s_archive.restore: (directory, name, source=None)
  k8s_ask_binary.options: (binary)
  k8s_ask_binary.unknown_flags: (binary, settings)
  k8s_backup.step: (what, order)
  k8s_binary.checksum: (path)
  k8s_certificate.expiry: (within_days=None, short_lived=False)
  k8s_certificate.describe: (text)
  k8s_certificate.is_file: (text)
  k8s_certificate.fingerprint: (text)
  k8s_certificate.ends: (directory, within_days=None)
  k8s_certificate.problems: (certificate, key=None, authority=None, usage=None, sans=None, now=None)
  k8s_certificate.key_problem: (text)
  k8s_certificate.public_keys: (text)
  k8s_certificate.authorities: (text)
  k8s_certificate.fitting: (text, key)
  k8s_certificate.signed_by: (certificate, texts)
  k8s_component.retry: (name)
  k8s_component.start: ()
  k8s_component.process: (name)
  k8s_component.listener: (port, address=None)
  k8s_component.restart: (name)
  k8s_component.tell: (name, step, said, **facts)
  k8s_component.complaint: (name, since=None)
  k8s_config.load: (defaults=None, fresh=False)
  k8s_config.leaving: ()
  k8s_config.masterless: ()
  k8s_config.endpoint: (left=())
  k8s_config.resolve: (defaults, pillar, node=None)
  k8s_config.lease: (name, flags, config=None)
  k8s_controller.survey: (known=None, lost=(), compare=None, test=True, wait=False, pending=False)
  k8s_controller.call: (function, args, kwargs, saltenv=None, pillarenv=None)
  k8s_controller.holds: (known=None, lost=())
  k8s_controller.report: ()
  k8s_controller.health: ()
  k8s_controller.diagnose: (timeout_s=None)
  k8s_controller.trust: ()
  k8s_controller.pods: (signed)
  k8s_controller.kubelets: (places)
  k8s_controller.issuers: (home)
  k8s_controller.refusals: (overrides, has_final_files=False)
  k8s_csr.waiting: ()
  k8s_csr.answer: (name, certificate, refusal)
  k8s_declared.over: (defaults, pillar, node=None)
  k8s_declared.nearest: (word, known)
  k8s_encryption.live: ()
  k8s_encryption.left: (row=None)
  k8s_encryption.plan: (declared=None, lives=None, elsewhere=(), cfg=None, answers=None)
  k8s_encryption.resources: (row=None)
  k8s_encryption.rewrite: (row=None)
  k8s_etcd.members: (name='etcd')
  k8s_etcd.quarantine: (key, test=False, force=False)
  k8s_etcd.unquarantine: (file, test=False, replace=False)
  k8s_etcdctl.leads: ()
  k8s_formula.stale: (saltenv='base')
  k8s_generation.links: (home)
  k8s_generation.intact: (home, name)
  k8s_generation.flags: (home, link='live')
  k8s_generation.with_flags: (start, exchanged)
  k8s_generation.release: (home, link='live')
  k8s_generation.binary: (home, link='live')
  k8s_generation.sha256: (home, file, link='live')
  k8s_generation.promote: (home, name, link='live')
  k8s_generation.promoted_at: (home)
  k8s_generation.touch: (home)
  k8s_generation.failures: (home)
  k8s_generation.remember_failure: (home, name, reason)
  k8s_generation.forget_failures: (home)
  k8s_generation.prune: (home, keep)
  k8s_generation.sweep_drafts: ()
  k8s_health.status: ()
  k8s_health.metrics: (path=None)
  k8s_health.ask: (address, port, path, authority=None, pair=None)
  k8s_kept.listed: (directory, name='**')
  k8s_kept.restore: (directory, name, source=None)
  k8s_kept.candidates: (directory, name)
  k8s_kept.keep: (directory, path, name=None, stamp=None, most=None)
  k8s_kept.now: ()
  k8s_kept.write: (path, text)
  k8s_kept.move: (source, target)
  k8s_kept.sweep: (directory)
  k8s_kept.locked: (directory)
  k8s_kubeconfig.render: (server, cluster, user, authority, certificate, key, embed=True)
  k8s_kubeconfig.differences: (name, text, mode='0600', user=None, group=None)
  k8s_kubeconfig.write: (name, text, mode='0600', user=None, group=None, keep=None)
  k8s_kubeconfig.certificate: (text)
  k8s_node.survey: (code, question, servers, downloads, wait=True)
  k8s_node.manages_runtime: (socket)
  k8s_node.needs: (question)
  k8s_node.exposed: ()
  k8s_node.untrusted_plugins: ()
  k8s_node.fetch: (downloads)
  k8s_node.check: (expected, previews)
  k8s_node.update: (expected, timeout_s, ready, keep, trials=None, pulls=False)
  k8s_node.conclude: (errors, timeout_s, ready, keep)
  k8s_node.update_plugins: ()
  k8s_node.conclude_plugins: (failed)
  k8s_node.renew: (expected, timeout_s, servers=None)
  k8s_node.health: ()
  k8s_node.texts: ()
  k8s_node.clear_network: (ranges)
  k8s_node.journals: ()
  k8s_node.metrics: (path=None)
  k8s_node.remove: ()
  k8s_node.reboot: (boot_id)
  k8s_node.listed: (names=None, kubelets=None)
  k8s_node.mark: (marks, obstacles=None)
  k8s_node.observe: (names, images, owners, timeout_s)
  k8s_node.test_pod_error: (name, image)
  k8s_node.unscheduled: (owners)
  k8s_node.handler_users: (handlers)
  k8s_node.stranded_claims: (names)
  k8s_node.readiness: (owners)
  k8s_node.displaced: (limits)
  k8s_node.unreleased: (names)
  k8s_node.start_times: (names)
  k8s_node.delete_stale_pods: (name, ranges)
  k8s_node.evict: (names, force, uids=None)
  k8s_node.unmanaged: (names)
  k8s_node.cordon: (names)
  k8s_node.uncordon: (names)
  k8s_node.delete: (name)
  k8s_orchestration.plan: (cfg, scheduled=False, test=False)
  k8s_orchestration.exchange: (cfg, authority, until=None)
  k8s_orchestration.evict: (cfg, minion)
  k8s_orchestration.seen: (cfg)
  k8s_orchestration.estranged: (cfg)
  k8s_orchestration.coming: (cfg, force=False)
  k8s_orchestration.settled: (cfg)
  k8s_orchestration.accepted_first: (cfg)
  k8s_orchestration.encryption: (cfg, answers)
  k8s_orchestration.ask: (nodes, function)
  k8s_orchestration.silence: (node)
  k8s_orchestration.workers: (cfg, authorities)
  k8s_orchestration.workers_by_hand: (cfg, authorities)
  k8s_overlap.covers: (pattern, resource)
  k8s_pki.has_ended: (path)
  k8s_preflight.publish: (components=None)
  k8s_reboot.status: ()
  k8s_reboot.required: ()
  k8s_reboot.problems: ()
  k8s_reboot.begin: (boot_id, overrides)
  k8s_reboot.start: ()
  k8s_reboot.settle: ()
  k8s_repair.move_data_aside: ()
  k8s_repair.restart_apiserver: ()
  k8s_review.listed: (since='')
  k8s_rotation.status: (directory)
  k8s_rotation.plan: (pki, authority=None, until=None, overlap=True)
  k8s_rotation.said: (name, step)
  k8s_salt.errors: (only_unsafe=False)
  k8s_scene.apiserver: (api, resources)
  k8s_scene.unreadable: (api, resources)
  k8s_scene.controllers: (api, rows, timeout_s)
  k8s_skew.version_refusals: (declared, live, others, ignore=())
  k8s_skew.override: (name)
  k8s_snapshot.save: (row, target, max_mib=None)
  k8s_snapshot.keep: (row, label)
  k8s_stage.build: (addresses)
  k8s_stage.restore: (row, snapshot, member, peer_url='http://127.0.0.1:12380')
  k8s_stage.start_plain_etcd: (row, data)
  k8s_stage.leave_out: (environment, etcdctl, prefix, leases)
  k8s_stage.dress: (row, generation, exchanged)
  k8s_stage.start: (row, data=None)
  k8s_stage.inside: (function, *args, **kwargs)
  k8s_stage.leave: ()
  k8s_stage.clear: ()
  k8s_stage.sweep: ()
  k8s_support.collect: (homes)
  k8s_upgrade.usage: ()
  k8s_upgrade.migrate: (test=True)
states:
  k8s_backup.made: (name, cfg)
  k8s_backup.unpacked: (name, pki)
  k8s_backup.tried: (name, cfg, source)
  k8s_backup.restored: (name, cfg, source)
  k8s_binary.reachable: (name, rows)
  k8s_binary.installed: (name, row)
  k8s_binary.linked: (name, row)
  k8s_binary.unlinked: (name, rows)
  k8s_binary.pruned: (name, row)
  k8s_binary.removed: (name, rows)
  k8s_cluster.known: (name, cfg, changed=False)
  k8s_cni.installed: (name)
  k8s_component.running: (name, component)
  k8s_component.renewed: (name, components)
  k8s_component.switched: (name, component)
  k8s_component.removed: (name, component)
  k8s_component.reverted: (name, component)
  k8s_controllers.agreed: (name, controllers)
  k8s_controllers.rejected: (name)
  k8s_controllers.delivered: (name, controllers, key, file_tree='')
  k8s_controllers.compared: (name, controllers)
  k8s_controllers.rolled: (name, node, sls, pillar)
  k8s_encryption.rewritten: (name, api)
  k8s_endpoint.running: (name, api, words)
  k8s_etcd.settled: (name, component, release=False)
  k8s_etcd.writable: (name, component)
  k8s_etcd.defragmented: (name, component)
  k8s_etcd.dispensable: (name, component)
  k8s_etcd.left: (name, component)
  k8s_etcd.backup_program: (name, recipients, destination='')
  k8s_etcd.backup_unit_loaded: (name)
  k8s_health.ready: (name, components, timeout_s=75, mended_before=False, endpoint=None)
  k8s_kubeconfig.managed: (name, server, cluster, user, authority, certificate, key, embed=True, mode='0600', owner=None, group=None, keep=None, mended_before=False)
  k8s_object.applied: (name, api, document)
  k8s_object.cluster_info: (name, api)
  k8s_pki.managed: (name, pki, force=False, exists='', dropped=False, mark=None, masterless=False)
  k8s_pki.taken_back: (name)
  k8s_pki.rotated: (name, pki, authorities, step)
  k8s_pki.waiting: (name, pki, authorities, workers)
  k8s_pki.cut_off: (name, pki, workers)
  k8s_pki.exchanged: (name, pki, authorities)
  k8s_pki.worker: (name, cfg, address, server='')
  k8s_pki.withdrawn: (name, pki)
  k8s_preflight.passed: (name, components, notes=(), shared=None)
  k8s_rclone.configured: (name)
  k8s_rehearsal.passed: (name, components, preview=False)
  k8s_sls.applied: (name, mods=None, again=False)
  k8s_sls.flushed: (name)
  k8s_workers.renewed: (name, cfg)
  k8s_workflow.run: (name, workflow)
runners:
  k8s_csr.sign: (cluster=None, test=False, saltenv=None, pillarenv=None)
  k8s_release.pin: (release=None, etcd=None, path=None, cluster=None, verify=True, saltenv=None, pillarenv=None)
  k8s_rollout.deploy: (cluster=None, pillar=None, test=None, saltenv=None, pillarenv=None, confirm=False, remove=None)
  k8s_rollout.fleet: (names='all', at_once=1, pillar=None, test=None, saltenv=None, pillarenv=None)
  k8s_rollout.plan: (cluster=None, pillar=None, saltenv=None, pillarenv=None)
  k8s_rollout.rehearse: (cluster=None, pillar=None, saltenv=None, pillarenv=None)
  k8s_rollout.renew: (cluster=None, force=False, pillar=None, test=None, saltenv=None, pillarenv=None)
  k8s_rollout.renew_leftovers: (confirm=None, force=False, cluster=None, pillar=None, test=None, saltenv=None, pillarenv=None)
  k8s_rollout.rotate_ca: (authority, until=None, overlap=True, confirm=False, cluster=None, pillar=None, test=None, ignore_pods=False, saltenv=None, pillarenv=None)
  k8s_rollout.rotate_service_account: (cluster=None, until=None, overlap=True, confirm=False, pillar=None, test=None, ignore_pods=False, saltenv=None, pillarenv=None)
  k8s_rollout.rotate_issuer: (cluster=None, pillar=None, test=None, saltenv=None, pillarenv=None)
  k8s_rollout.rotate_encryption: (cluster=None, pillar=None, test=None, saltenv=None, pillarenv=None)
  k8s_rollout.defragment: (cluster=None, pillar=None, test=None, saltenv=None, pillarenv=None)
  k8s_rollout.evict: (minion, confirm=False, since='', cluster=None, pillar=None, test=None, saltenv=None, pillarenv=None)
  k8s_rollout.worker: (name, address, server='', cluster=None, pillar=None, test=None, saltenv=None, pillarenv=None)
  k8s_rollout.backup: (cluster=None, pillar=None, test=None, saltenv=None, pillarenv=None)
  k8s_rollout.backups: (cluster=None, pillar=None, saltenv=None, pillarenv=None)
  k8s_rollout.drill: (file=None, identity='', signer='', cluster=None, pillar=None, test=None, saltenv=None, pillarenv=None)
  k8s_rollout.extract: (file, namespace=None, kind=None, name=None, output=None, identity='', signer='', cluster=None, pillar=None, test=None, saltenv=None, pillarenv=None)
  k8s_rollout.unpack: (file, directory, identity='', signer='', saltenv=None, pillarenv=None)
  k8s_rollout.restore: (file=None, confirm=None, former=None, cluster=None, pillar=None, saltenv=None, pillarenv=None, identity='', signer='', **options)
  k8s_rollout.status: (cluster=None, timeout_s=request.STATUS_S, saltenv=None, pillarenv=None)
  k8s_rollout.repair: (confirm=False, cluster=None, pillar=None, test=None, saltenv=None, pillarenv=None)
  k8s_rollout.reboot: (nodes=None, confirm=False, if_required=False, sls=None, timeout_s=900, cluster=None, pillar=None, test=None, saltenv=None, pillarenv=None)
  k8s_rollout.adopt: (nodes=None, confirm=False, path=None, until=None, finish=False, cluster=None, pillar=None, test=None, saltenv=None, pillarenv=None)
  k8s_rollout.abandon: (operation=None, confirm=False, cluster=None, pillar=None, test=None, saltenv=None, pillarenv=None)
  k8s_rollout.migrate: (cluster=None, pillar=None, test=None, saltenv=None, pillarenv=None)
  k8s_rollout.support: (path=None, cluster=None, saltenv=None, pillarenv=None)
  k8s_rollout.kubeconfig: (user, groups=None, days=1, path=None, cluster=None, pillar=None, test=None, saltenv=None, pillarenv=None)
  k8s_rollout.emergency_kubeconfig: (path=None, days=1, cluster=None, saltenv=None, pillarenv=None)
  k8s_rollout.last: (cluster=None, saltenv=None, pillarenv=None)
  k8s_rollout.report: (record='last', path=None, cluster=None, saltenv=None, pillarenv=None)
  k8s_rollout.scheduled: (task=None, cluster=None, test=None, saltenv=None, pillarenv=None)
sls:
  - kubernetes_controller
  - kubernetes_controller.apiserver
  - kubernetes_controller.backups
  - kubernetes_controller.binaries
  - kubernetes_controller.certificates
  - kubernetes_controller.clean
  - kubernetes_controller.controller_manager
  - kubernetes_controller.defragment
  - kubernetes_controller.encryption
  - kubernetes_controller.endpoint
  - kubernetes_controller.etcd
  - kubernetes_controller.flush
  - kubernetes_controller.handover
  - kubernetes_controller.health
  - kubernetes_controller.links
  - kubernetes_controller.members
  - kubernetes_controller.objects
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
  - kubernetes_controller.preflight
  - kubernetes_controller.prepare
  - kubernetes_controller.rehearsal
  - kubernetes_controller.renewal
  - kubernetes_controller.revert
  - kubernetes_controller.runtime
  - kubernetes_controller.scheduler
  - kubernetes_controller.switch
  - kubernetes_controller.worker
json:
  record:
    - api_down
    - archive
    - awaits
    - backup
    - backups
    - behind
    - certificates
    - clusters
    - error
    - extraction
    - failures
    - jid
    - kubeconfig
    - missing
    - nodes
    - not_started
    - others
    - pending
    - pids
    - problems
    - progress
    - result
    - retcode
    - rows
    - runs
    - seconds
    - signer
    - started
    - status
    - steps
    - summary
    - test
    - turn
    - unfinished
    - unknown
    - unrenewed
    - warnings
    - what
    - workloads
  record.rows:
    - away_s
    - changes
    - component
    - from
    - node
    - process
    - result
    - seconds
    - step
    - to
  record.steps:
    - after_s
    - name
    - nodes
    - result
    - seconds
  record.failures:
    - node
    - part
    - said
    - state
  record.progress:
    - after_s
    - component
    - node
    - ok
    - said
    - step
  record.backups:
    - cluster
    - complete
    - location
    - made
    - name
    - path
    - proven
    - quorum
    - release
    - revision
    - size
    - unreadable_note
  record.kubeconfig:
    - authority
    - expires
    - groups
    - issued_by
    - path
    - serial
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
    - drift
    - etcd
    - kubelets
    - nodes
    - notes
    - releases
    - tasks
    - unfinished
  progress event:
    - component
    - job
    - said
    - step
  k8s_certificate.expiry:
    - days
    - subject
    - until
  k8s_config.endpoint:
    - peers
    - port
    - unknown
  k8s_csr.sign:
    - error
    - requests
    - retcode
  k8s_csr.waiting:
    - expires_s
    - name
    - request
    - signer
    - usages
    - user
  k8s_encryption.live:
    - declared
    - elsewhere
    - providers
    - serves
  k8s_etcd.members:
    - faults
    - members
  k8s_etcd.members.members:
    - client_urls
    - id
    - learner
    - name
    - peer_urls
    - started
  k8s_health.status:
    - certificates of *
    - clock
    - data of etcd
    - disk
    - endpoint
    - etcd *
    - host (*)
    - last *
    - last * attempt
    - last backup
    - last proven backup
    - members of etcd (*)
    - pillar
  k8s_upgrade.migrate:
    - errors
    - migrated
    - rewritten
    - warnings
  k8s_upgrade.usage:
    - apis
    - kubelets
    - release
  k8s_rollout.fleet:
    - clusters
    - error
    - retcode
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
  - kubernetes_controller_node_asked_timestamp_seconds
  - kubernetes_controller_node_at_risk
  - kubernetes_controller_node_certificate_expiry_timestamp_seconds
  - kubernetes_controller_node_check_passed
  - kubernetes_controller_node_healthy
  - kubernetes_controller_node_ready
  - kubernetes_controller_node_sandbox_failing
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
  - WorkerUnreachable
  - WorkersAllNotReady
  - WorkersWithoutDNS
command_line_pillar:
  - authority
  - confirm
  - evict
  - force
  - ignore_pods
  - overlap
  - remove
  - scheduled
  - until
top_level_pillar:
  - kubernetes_controller
  - kubernetes_controller_cluster
  - kubernetes_controller_clusters
  - kubernetes_controller_pki
  - kubernetes_worker
rollout_ignore:
  - api-port
  - audiences
  - backup
  - client-ca
  - connections
  - declared
  - displaced-pods
  - downgrade
  - drain
  - drop-ins
  - endpoint
  - etcd
  - etcd-ports
  - foreign-nodes
  - holders
  - identity
  - issuers
  - kubelet-skew
  - last-worker
  - local-volumes
  - members
  - names
  - neighbours
  - node-gate
  - nodes
  - overlap
  - plain-mirror
  - pod-cidr
  - quorum
  - release
  - removed-apis
  - service-account-key
  - service-cidr
  - skew
  - source-address
  - test-pod
  - turn
  - unknown-fields
  - unmanaged-pods
  - used-runtimes
  - workloads
pillar:
  release: 1.37.2
  controllers: {}
  interface: tap0
  conf_dir: /var/lib/kubernetes
  bin_dir: /usr/local/bin
  release_dir: /opt/kubernetes
  log_dir: /var/log/kubernetes
  workers: {}
  pools: {}
  accepted_notes: []
  apiserver:
    enabled: true
    port: 6443
    user: kube-apiserver
    group: kube-apiserver
    settings:
      advertise-address: '{address}'
      allow-privileged: true
      audit-log-maxage: 30
      audit-log-maxbackup: 10
      audit-log-maxsize: 100
      audit-log-path: '{log_dir}/kube-apiserver/audit.log'
      audit-policy-file: '{live}/audit-policy.yaml'
      authentication-config: '{live}/authentication.yaml'
      authorization-mode:
        - Node
        - RBAC
      bind-address: '{address}'
      client-ca-file: '{live}/client-ca.crt'
      enable-admission-plugins:
        - NodeRestriction
      encryption-provider-config: '{live}/encryption.yaml'
      encryption-provider-config-automatic-reload: true
      etcd-cafile: '{live}/etcd-ca.crt'
      etcd-certfile: '{live}/etcd-client.crt'
      etcd-keyfile: '{live}/etcd-client.key'
      etcd-servers: '{etcd_servers}'
      goaway-chance: 0.001
      kubelet-certificate-authority: '{live}/kubelet-ca.crt'
      kubelet-client-certificate: '{live}/kubelet-client.crt'
      kubelet-client-key: '{live}/kubelet-client.key'
      kubelet-preferred-address-types:
        - InternalIP
        - Hostname
        - ExternalIP
      profiling: false
      proxy-client-cert-file: '{live}/front-proxy-client.crt'
      proxy-client-key-file: '{live}/front-proxy-client.key'
      requestheader-allowed-names:
        - front-proxy-client
      requestheader-client-ca-file: '{live}/front-proxy-ca.crt'
      requestheader-extra-headers-prefix: X-Remote-Extra-
      requestheader-group-headers: X-Remote-Group
      requestheader-username-headers: X-Remote-User
      secure-port: '{port}'
      service-account-extend-token-expiration: false
      service-account-issuer: https://kubernetes.default.svc.{domain}
      service-account-key-file: '{live}/service-account.pub'
      service-account-max-token-expiration: 24h
      service-account-signing-key-file: '{live}/service-account.key'
      service-cluster-ip-range: '{service_cidr}'
      shutdown-delay-duration: 3s
      shutdown-send-retry-after: true
      shutdown-watch-termination-grace-period: 1ms
      tls-cert-file: '{live}/tls.crt'
      tls-cipher-suites:
        - TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256
        - TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384
        - TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256
        - TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256
        - TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384
        - TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256
      tls-min-version: VersionTLS12
      tls-private-key-file: '{live}/tls.key'
    files:
      ca.crt:
        pki:
          - kubernetes-ca.crt
      client-ca.crt:
        pki:
          - kubernetes-ca.crt
          - signer-ca.crt
      kubelet-ca.crt:
        pki:
          - kubernetes-ca.crt
          - signer-ca.crt
      tls.crt:
        pki:
          - apiserver.crt
        reload: true
      tls.key:
        pki:
          - apiserver.key
        reload: true
      kubelet-client.crt:
        pki:
          - apiserver-kubelet-client.crt
      kubelet-client.key:
        pki:
          - apiserver-kubelet-client.key
      etcd-ca.crt:
        pki:
          - etcd-ca.crt
      etcd-client.crt:
        pki:
          - apiserver-etcd-client.crt
      etcd-client.key:
        pki:
          - apiserver-etcd-client.key
      front-proxy-ca.crt:
        pki:
          - front-proxy-ca.crt
      front-proxy-client.crt:
        pki:
          - front-proxy-client.crt
      front-proxy-client.key:
        pki:
          - front-proxy-client.key
      service-account.pub:
        pki:
          - service-account.pub
      service-account.key:
        pki:
          - service-account.key
      encryption.yaml:
        encryption: true
      authentication.yaml:
        yaml:
          apiVersion: apiserver.config.k8s.io/v1
          kind: AuthenticationConfiguration
          anonymous:
            enabled: true
            conditions:
              - path: /livez
              - path: /readyz
              - path: /healthz
      audit-policy.yaml:
        yaml:
          apiVersion: audit.k8s.io/v1
          kind: Policy
          omitStages:
            - RequestReceived
          omitManagedFields: true
          rules:
            - level: None
              nonResourceURLs:
                - /healthz*
                - /livez*
                - /readyz*
                - /metrics
            - level: Metadata
              resources:
                - group: ''
                  resources:
                    - '*/exec'
                    - '*/attach'
                    - '*/portforward'
                    - '*/proxy'
                    - pods/ephemeralcontainers
            - level: Metadata
              resources:
                - group: ''
                  resources:
                    - secrets
                    - serviceaccounts/token
                - group: authentication.k8s.io
                  resources:
                    - tokenreviews
            - level: None
              verbs:
                - get
                - list
                - watch
              resources:
                - group: coordination.k8s.io
                  resources:
                    - leases
            - level: None
              users:
                - system:apiserver
                - system:kube-controller-manager
                - system:kube-scheduler
              resources:
                - group: coordination.k8s.io
                  resources:
                    - leases
            - level: None
              userGroups:
                - system:nodes
              namespaces:
                - kube-node-lease
              resources:
                - group: coordination.k8s.io
                  resources:
                    - leases
            - level: Metadata
              namespaces:
                - kube-system
                - kube-node-lease
              resources:
                - group: coordination.k8s.io
                  resources:
                    - leases
            - level: None
              resources:
                - group: coordination.k8s.io
                  resources:
                    - leases
            - level: None
              verbs:
                - watch
                - list
                - get
              userGroups:
                - system:nodes
                - system:serviceaccounts:kube-system
            - level: None
              resources:
                - group: ''
                  resources:
                    - events
                - group: events.k8s.io
                  resources:
                    - events
            - level: Metadata
              resources:
                - group: ''
                  resources:
                    - configmaps
            - level: Metadata
              verbs:
                - get
                - list
                - watch
            - level: Request
              resources:
                - group: rbac.authorization.k8s.io
                - group: certificates.k8s.io
                - group: admissionregistration.k8s.io
            - level: Metadata
    pairs:
      tls.crt:
        key: tls.key
        authority: ca.crt
        usage: serverAuth
        sans:
          - '{address}'
          - '{endpoint_host}'
          - '{endpoint_address}'
      kubelet-client.crt:
        key: kubelet-client.key
        authority: ca.crt
        usage: clientAuth
      etcd-client.crt:
        key: etcd-client.key
        authority: etcd-ca.crt
        usage: clientAuth
      front-proxy-client.crt:
        key: front-proxy-client.key
        authority: front-proxy-ca.crt
        usage: clientAuth
    directories:
      '{log_dir}/kube-apiserver': '0750'
    unit:
      Unit:
        Description: Kubernetes API server
        Documentation: https://kubernetes.io/docs/reference/command-line-tools-reference/kube-apiserver/
        Wants: network-online.target
        After:
          - network-online.target
          - etcd.service
        StartLimitIntervalSec: 0
      Service:
        Type: notify
        LimitNOFILE: 65536
        SystemCallFilter:
          - '@system-service'
          - ~@privileged @resources
          - chown fchownat
        TimeoutStartSec: 90
        TimeoutStopSec: 75
    probe:
      path: /readyz
  controller_manager:
    enabled: true
    conf_dir: /var/lib/kube-controller-manager
    port: 10257
    user: kube-controller-manager
    group: kube-controller-manager
    settings:
      allocate-node-cidrs: true
      authentication-kubeconfig: '{live}/kubeconfig'
      authorization-kubeconfig: '{live}/kubeconfig'
      bind-address: '{address}'
      client-ca-file: '{live}/client-ca.crt'
      cluster-cidr: '{pod_cidr}'
      cluster-name: '{cluster_name}'
      cluster-signing-cert-file: '{live}/signer.crt'
      cluster-signing-key-file: '{live}/signer.key'
      kubeconfig: '{live}/kubeconfig'
      leader-elect: true
      profiling: false
      requestheader-allowed-names:
        - front-proxy-client
      requestheader-client-ca-file: '{live}/front-proxy-ca.crt'
      root-ca-file: '{live}/ca.crt'
      secure-port: '{port}'
      service-account-private-key-file: '{live}/service-account.key'
      service-cluster-ip-range: '{service_cidr}'
      terminated-pod-gc-threshold: 12500
      tls-cert-file: '{live}/tls.crt'
      tls-cipher-suites:
        - TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256
        - TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384
        - TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256
        - TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256
        - TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384
        - TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256
      tls-min-version: VersionTLS12
      tls-private-key-file: '{live}/tls.key'
      use-service-account-credentials: true
    files:
      ca.crt:
        pki:
          - kubernetes-ca.crt
      client-ca.crt:
        pki:
          - kubernetes-ca.crt
          - signer-ca.crt
      tls.crt:
        pki:
          - controller-manager-server.crt
        reload: true
      tls.key:
        pki:
          - controller-manager-server.key
        reload: true
      signer.crt:
        pki:
          - signer-ca.crt
        fits: signer-ca.key
      signer.key:
        pki:
          - signer-ca.key
      front-proxy-ca.crt:
        pki:
          - front-proxy-ca.crt
      service-account.key:
        pki:
          - service-account.key
      kubeconfig:
        kubeconfig:
          server: '{api_server}'
          user: system:kube-controller-manager
          authority:
            - kubernetes-ca.crt
          certificate: controller-manager.crt
          key: controller-manager.key
          embed: true
    pairs:
      tls.crt:
        key: tls.key
        authority: ca.crt
        usage: serverAuth
      signer.crt:
        key: signer.key
      kubeconfig:
        authority: ca.crt
        usage: clientAuth
    directories: {}
    unit:
      Unit:
        Description: Kubernetes controller manager
        Documentation: https://kubernetes.io/docs/reference/command-line-tools-reference/kube-controller-manager/
        Wants: network-online.target
        After:
          - network-online.target
          - kube-apiserver.service
        StartLimitIntervalSec: 0
      Service:
        Type: exec
        TimeoutStopSec: 30
    probe:
      path: /healthz
      lease: '{lease}'
  scheduler:
    enabled: true
    conf_dir: /var/lib/kube-scheduler
    port: 10259
    user: kube-scheduler
    group: kube-scheduler
    settings:
      authentication-kubeconfig: '{live}/kubeconfig'
      authorization-kubeconfig: '{live}/kubeconfig'
      bind-address: '{address}'
      client-ca-file: '{live}/client-ca.crt'
      config: '{live}/scheduler.yaml'
      profiling: false
      requestheader-allowed-names:
        - front-proxy-client
      requestheader-client-ca-file: '{live}/front-proxy-ca.crt'
      secure-port: '{port}'
      tls-cert-file: '{live}/tls.crt'
      tls-cipher-suites:
        - TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256
        - TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384
        - TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256
        - TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256
        - TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384
        - TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256
      tls-min-version: VersionTLS12
      tls-private-key-file: '{live}/tls.key'
    config:
      apiVersion: kubescheduler.config.k8s.io/v1
      kind: KubeSchedulerConfiguration
      clientConnection:
        kubeconfig: '{live}/kubeconfig'
      enableProfiling: false
      leaderElection:
        leaderElect: true
    files:
      ca.crt:
        pki:
          - kubernetes-ca.crt
      client-ca.crt:
        pki:
          - kubernetes-ca.crt
          - signer-ca.crt
      tls.crt:
        pki:
          - scheduler-server.crt
        reload: true
      tls.key:
        pki:
          - scheduler-server.key
        reload: true
      front-proxy-ca.crt:
        pki:
          - front-proxy-ca.crt
      scheduler.yaml:
        config: true
      kubeconfig:
        kubeconfig:
          server: '{api_server}'
          user: system:kube-scheduler
          authority:
            - kubernetes-ca.crt
          certificate: scheduler.crt
          key: scheduler.key
          embed: true
    pairs:
      tls.crt:
        key: tls.key
        authority: ca.crt
        usage: serverAuth
      kubeconfig:
        authority: ca.crt
        usage: clientAuth
    directories: {}
    unit:
      Unit:
        Description: Kubernetes scheduler
        Documentation: https://kubernetes.io/docs/reference/command-line-tools-reference/kube-scheduler/
        Wants: network-online.target
        After:
          - network-online.target
          - kube-apiserver.service
        StartLimitIntervalSec: 0
      Service:
        Type: exec
        TimeoutStopSec: 30
    probe:
      path: /readyz
      lease: '{lease}'
  etcd:
    managed: false
    servers: []
    release: 3.7.3
    mirror: https://github.com/etcd-io/etcd/releases/download
    checksums: {}
    release_dir: /opt/etcd
    conf_dir: /var/lib/kubernetes-etcd
    data_dir: /var/lib/etcd
    client_port: 2379
    peer_port: 2380
    user: etcd
    group: etcd
    settings:
      name: '{id}'
      data-dir: '{data_dir}'
      initial-advertise-peer-urls: '{etcd_peer_url}'
      initial-cluster: '{etcd_initial_cluster}'
      initial-cluster-token: '{cluster_name}'
      listen-peer-urls: '{etcd_peer_url}'
      listen-client-urls: '{etcd_client_url}'
      advertise-client-urls: '{etcd_client_url}'
      client-cert-auth: true
      peer-client-cert-auth: true
      trusted-ca-file: '{live}/etcd-ca.crt'
      cert-file: '{live}/server.crt'
      key-file: '{live}/server.key'
      peer-trusted-ca-file: '{live}/etcd-ca.crt'
      peer-cert-file: '{live}/peer.crt'
      peer-key-file: '{live}/peer.key'
      cipher-suites:
        - TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256
        - TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384
        - TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256
        - TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256
        - TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384
        - TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256
      tls-min-version: TLS1.2
    files:
      etcd-ca.crt:
        pki:
          - etcd-ca.crt
      server.crt:
        pki:
          - etcd-server.crt
        reload: true
      server.key:
        pki:
          - etcd-server.key
        reload: true
      peer.crt:
        pki:
          - etcd-peer.crt
      peer.key:
        pki:
          - etcd-peer.key
    pairs:
      server.crt:
        key: server.key
        authority: etcd-ca.crt
        usage: serverAuth
        sans:
          - '{address}'
      peer.crt:
        key: peer.key
        authority: etcd-ca.crt
        usage: clientAuth
        sans:
          - '{address}'
    directories:
      '{data_dir}': '0700'
    unit:
      Unit:
        Description: etcd
        Documentation: https://etcd.io/docs/
        Wants: network-online.target
        After: network-online.target
        StartLimitIntervalSec: 0
        JobRunningTimeoutSec: 90
      Service:
        Type: notify
        LimitNOFILE: 65536
        OOMScoreAdjust: -999
        SystemCallFilter:
          - '@system-service'
          - ~@privileged @resources
          - chown fchownat
        TimeoutStartSec: infinity
        TimeoutStopSec: 30
    probe:
      path: /health?exclude=NOSPACE
  unit:
    Service:
      ExecStart: /bin/sh {live}/start
      User: '{user}'
      Group: '{group}'
      Restart: always
      RestartSec: 1
      OOMScoreAdjust: -998
      CapabilityBoundingSet: ''
      LimitCORE: 0
      LockPersonality: true
      MemoryDenyWriteExecute: true
      NoNewPrivileges: true
      PrivateDevices: true
      PrivateTmp: true
      ProtectClock: true
      ProtectControlGroups: true
      ProtectHome: true
      ProtectHostname: true
      ProtectKernelLogs: true
      ProtectKernelModules: true
      ProtectKernelTunables: true
      ProtectProc: invisible
      ProtectSystem: strict
      RemoveIPC: true
      RestrictAddressFamilies: AF_INET AF_INET6 AF_UNIX
      RestrictNamespaces: true
      RestrictRealtime: true
      RestrictSUIDSGID: true
      SystemCallArchitectures: native
      SystemCallFilter:
        - '@system-service'
        - ~@privileged @resources
      UMask: '0077'
    Install:
      WantedBy: multi-user.target
  encryption:
    - resources:
        - secrets
      providers:
        - secretbox:
            keys:
              - encryption-key1
        - identity: {}
  pki:
    algorithm: ec
    key_size_bits: 256
    directory: /srv/kubernetes_controller/pki
    file_tree: ''
    pillar: kubernetes_controller_pki
    files: {}
    days_valid: 365
    days_remaining: 90
    days_warning: 14
    authorities:
      kubernetes:
        managed: true
        days_valid: 3650
        common_name: kubernetes-ca
      signer:
        managed: true
        days_valid: 3650
        enabled: true
        key_on_nodes: true
        common_name: kubernetes-csr-signer-ca
      etcd:
        managed: true
        days_valid: 3650
        common_name: etcd-ca
      front-proxy:
        managed: true
        days_valid: 3650
        common_name: kubernetes-front-proxy-ca
    certificates:
      apiserver:
        authority: kubernetes
        usage:
          - serverAuth
        common_name: kube-apiserver
        sans:
          - kubernetes
          - kubernetes.default
          - kubernetes.default.svc
          - kubernetes.default.svc.{domain}
          - localhost
          - 127.0.0.1
          - '{service_ip}'
          - '{id}'
          - '{address}'
          - '{endpoint_host}'
          - '{endpoint_address}'
      apiserver-kubelet-client:
        authority: kubernetes
        usage:
          - clientAuth
        common_name: kube-apiserver-kubelet-client
      apiserver-etcd-client:
        authority: etcd
        usage:
          - clientAuth
        common_name: kube-apiserver
        sans:
          - 0.0.0.0
      front-proxy-client:
        authority: front-proxy
        usage:
          - clientAuth
        common_name: front-proxy-client
      controller-manager:
        authority: kubernetes
        usage:
          - clientAuth
        common_name: system:kube-controller-manager
      controller-manager-server:
        authority: kubernetes
        usage:
          - serverAuth
        common_name: kube-controller-manager
        sans:
          - kube-controller-manager
      scheduler:
        authority: kubernetes
        usage:
          - clientAuth
        common_name: system:kube-scheduler
      scheduler-server:
        authority: kubernetes
        usage:
          - serverAuth
        common_name: kube-scheduler
        sans:
          - kube-scheduler
      etcd-server:
        authority: etcd
        usage:
          - serverAuth
          - clientAuth
        common_name: '{id}'
        sans:
          - localhost
          - 127.0.0.1
          - '{id}'
          - '{address}'
      etcd-peer:
        authority: etcd
        usage:
          - serverAuth
          - clientAuth
        common_name: '{id}'
        sans:
          - '{id}'
          - '{address}'
          - etcd-peer
      admin:
        authority: kubernetes
        usage:
          - clientAuth
        common_name: kubernetes-admin
        organization: kubernetes-controller:admins
        days_valid: 30
        for: master
    service_account:
      managed: true
    encryption:
      managed: true
  worker:
    flags: {}
    sandbox_image: ''
    registries: {}
    on_controllers: false
    release: ''
    release_dir: /opt/kubernetes-node
    server: ''
    batch_size: 1
    drain_timeout_s: 600
    ready_timeout_s: 120
    install_timeout_s: 3600
    containerd:
      version: 2
      plugins:
        io.containerd.grpc.v1.cri:
          cni:
            bin_dir: /opt/cni/bin
          containerd:
            runtimes:
              runc:
                runtime_type: io.containerd.runc.v2
                options:
                  SystemdCgroup: true
    files:
      bootstrap.kubeconfig:
        apiVersion: v1
        kind: Config
        clusters:
          - name: kubernetes
            cluster:
              server: '{server}'
              certificate-authority: /etc/kubernetes/ca.crt
        users:
          - name: kubelet
            user:
              client-certificate: /etc/kubernetes/kubelet.crt
              client-key: /etc/kubernetes/kubelet.key
        contexts:
          - name: kubernetes
            context:
              cluster: kubernetes
              user: kubelet
        current-context: kubernetes
      kubelet.yaml:
        apiVersion: kubelet.config.k8s.io/v1beta1
        kind: KubeletConfiguration
        authentication:
          anonymous:
            enabled: false
          x509:
            clientCAFile: /etc/kubernetes/client-ca.crt
        authorization:
          mode: Webhook
          webhook:
            cacheUnauthorizedTTL: 2s
        clusterDNS:
          - '{dns_ip}'
        clusterDomain: '{domain}'
        rotateCertificates: true
        tlsCertFile: /etc/kubernetes/kubelet.crt
        tlsPrivateKeyFile: /etc/kubernetes/kubelet.key
        tlsCipherSuites:
          - TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256
          - TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384
          - TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305
          - TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256
          - TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384
          - TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305
      kube-proxy.yaml:
        apiVersion: kubeproxy.config.k8s.io/v1alpha1
        kind: KubeProxyConfiguration
        clientConnection:
          kubeconfig: /var/lib/kubelet/kubeconfig
        clusterCIDR: '{pod_cidr}'
        hostnameOverride: '{id}'
        mode: nftables
      kubelet.service: "[Unit]\nDescription=kubelet\nAfter=network-online.target containerd.service\nWants=network-online.target\nStartLimitIntervalSec=0\n\n[Service]\n# A kubelet that asks for a client certificate refuses `kubectl logs` for 10 s. After a rotation it uses the master's.\nExecStartPre=-/bin/sh -c 'umask 077; cd /var/lib/kubelet/pki && [ ! -e kubelet-client-current.pem ] \\\n  && ls kubelet-client-2*.pem && cat /etc/kubernetes/kubelet.crt /etc/kubernetes/kubelet.key >kubelet-client-master.pem \\\n  && ln -sf kubelet-client-master.pem kubelet-client-current.pem'\n# Unless kubelet.yaml sets them: pods cannot reach systemd-resolved's stub, and containerd 1 does not report its driver.\nExecStartPre=/bin/sh -c 'exec >/run/kubelet.env; \\\n  if ! grep -q ^resolvConf: /etc/kubernetes/kubelet.yaml && grep -q \"^nameserver 127.0.0.53\" /etc/resolv.conf; \\\n  then echo RESOLV_CONF=--resolv-conf=/run/systemd/resolve/resolv.conf; fi; \\\n  if ! grep -q ^cgroupDriver: /etc/kubernetes/kubelet.yaml\
        \ && containerd config dump | grep -q \"SystemdCgroup = true\" \\\n  && ! /proc/`systemctl show --value -p MainPID containerd`/exe --version | grep -q \" v*[2-9][.]\"; \\\n  then echo CGROUP_DRIVER=--cgroup-driver=systemd; fi'\nEnvironmentFile=-/run/kubelet.env\nExecStart=kubelet --config=/etc/kubernetes/kubelet.yaml --bootstrap-kubeconfig=/etc/kubernetes/bootstrap.kubeconfig \\\n  --kubeconfig=/var/lib/kubelet/kubeconfig --hostname-override={id} --node-ip={address} $RESOLV_CONF $CGROUP_DRIVER\nRestart=always\nRestartSec=2\n\n[Install]\nWantedBy=multi-user.target\n"
      kube-proxy.service: '[Unit]

        Description=kube-proxy

        After=kubelet.service

        Wants=kubelet.service

        StartLimitIntervalSec=0


        [Service]

        ExecStartPre=/bin/sh -c ''until [ -e /var/lib/kubelet/pki/kubelet-client-current.pem ]; do sleep 0.2; done''

        ExecStart=kube-proxy --config=/etc/kubernetes/kube-proxy.yaml

        Restart=always

        RestartSec=2


        [Install]

        WantedBy=multi-user.target

        '
    runtime:
      release: ''
      runc_release: 1.5.4
      mirror: https://github.com/containerd/containerd/releases/download
      runc_mirror: https://github.com/opencontainers/runc/releases/download
      adopt: false
    proxy:
      url: ''
      no_proxy: []
      username: ''
      password: ''
  objects:
    kubelet-client-role:
      apiVersion: rbac.authorization.k8s.io/v1
      kind: ClusterRole
      metadata:
        name: system:kube-apiserver-to-kubelet
      rules:
        - apiGroups:
            - ''
          resources:
            - nodes/proxy
            - nodes/stats
            - nodes/log
            - nodes/spec
            - nodes/metrics
            - nodes/configz
            - nodes/healthz
            - nodes/pods
          verbs:
            - '*'
    kubelet-client-binding:
      apiVersion: rbac.authorization.k8s.io/v1
      kind: ClusterRoleBinding
      metadata:
        name: system:kube-apiserver
      roleRef:
        apiGroup: rbac.authorization.k8s.io
        kind: ClusterRole
        name: system:kube-apiserver-to-kubelet
      subjects:
        - apiGroup: rbac.authorization.k8s.io
          kind: User
          name: kube-apiserver-kubelet-client
    kubelet-certificate-binding:
      apiVersion: rbac.authorization.k8s.io/v1
      kind: ClusterRoleBinding
      metadata:
        name: kubernetes-controller:kubelet-certificates
      roleRef:
        apiGroup: rbac.authorization.k8s.io
        kind: ClusterRole
        name: system:certificates.k8s.io:certificatesigningrequests:selfnodeclient
      subjects:
        - apiGroup: rbac.authorization.k8s.io
          kind: Group
          name: system:nodes
    kube-proxy-binding:
      apiVersion: rbac.authorization.k8s.io/v1
      kind: ClusterRoleBinding
      metadata:
        name: kubernetes-controller:kube-proxy
      roleRef:
        apiGroup: rbac.authorization.k8s.io
        kind: ClusterRole
        name: system:node-proxier
      subjects:
        - apiGroup: rbac.authorization.k8s.io
          kind: Group
          name: system:nodes
    admins-binding:
      apiVersion: rbac.authorization.k8s.io/v1
      kind: ClusterRoleBinding
      metadata:
        name: kubernetes-controller:admins
      roleRef:
        apiGroup: rbac.authorization.k8s.io
        kind: ClusterRole
        name: cluster-admin
      subjects:
        - apiGroup: rbac.authorization.k8s.io
          kind: Group
          name: kubernetes-controller:admins
  cluster:
    name: kubernetes
    domain: cluster.local
    pod_cidr: 10.200.0.0/16
    service_cidr: 10.32.0.0/16
    dns_ip: ''
  endpoint:
    host: ''
    port: 6443
    managed: false
    address: ''
  binaries:
    names:
      - kube-apiserver
      - kube-controller-manager
      - kube-scheduler
      - kubectl
    mirror: https://dl.k8s.io
    checksums: {}
    ca: ''
    algorithm: sha256
    timeout_s: 60
  rollout:
    mode: automatic
    adopt: false
    found: false
    replace: []
    delete_data: false
    drop_encryption_keys: false
    ignore: []
    keep_generations: 5
    keep_releases: 3
    record_dir: /var/log/kubernetes_controller
    preflight:
      max_clock_skew_s: 5
      min_free_mib: 200
      min_available_memory_mib: 1024
    turn:
      key: /kubernetes_controller/turn
      timeout_s: 900
      ttl_s: 15
      neighbours_timeout_s: 60
      settle_s: 0
    rehearsal:
      enabled: true
      data: snapshot
      directory: ''
      max_mib: 2560
      memory_max_mib: 0
      timeout_s: 120
      window_s: 6
    gate:
      timeout_s: 150
      interval_s: 0.3
      consecutive: 3
      window_s: 1
    snapshots:
      directory: /var/backups/kubernetes_controller
      keep: 3
  backups:
    schedule: ''
    directory: /var/backups/kubernetes_controller/scheduled
    keep: 14
    recipients: []
    command: ''
    destination: ''
    remotes: {}
    timeout_s: 3600
    max_age_h: 0
    max_proven_age_h: 0
    sets: /srv/kubernetes_controller/backups
  admin:
    kubeconfig: '{directory}/admin/kubeconfig'
    server: ''
