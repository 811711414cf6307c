# Written by tests/support/interface.py. A release does not change: never edit this file to make a test pass.
commit: d863513
version: 0.1.0
modules:
  k8s_ask_binary.options: (binary)
  k8s_ask_binary.unknown_flags: (binary, settings)
  k8s_ask_binary.problems: (row, directory)
  k8s_binary.checksum: (path)
  k8s_binary.missing: (row)
  k8s_binary.unreachable: (row)
  k8s_binary.links: (row)
  k8s_binary.in_the_way: (row)
  k8s_binary.awaited: (row)
  k8s_binary.link: (row)
  k8s_binary.stale: (row)
  k8s_binary.remove: (row)
  k8s_binary.install: (row)
  k8s_certificate.describe: (text)
  k8s_certificate.is_file: (text)
  k8s_certificate.fingerprint: (text)
  k8s_certificate.expiry: (within_days=None)
  k8s_certificate.ends: (directory, within_days=None)
  k8s_certificate.problems: (certificate, key=None, authority=None, usage=None, sans=None, now=None)
  k8s_certificate.key_problem: (text)
  k8s_certificate.public_keys: (text)
  k8s_certificate.authorities: (text)
  k8s_certificate.fitting: (text, key)
  k8s_certificate.signed_by: (certificate, texts)
  k8s_component.process: (name)
  k8s_component.foreign: (row)
  k8s_component.listener: (port, address=None)
  k8s_component.unit_differs: (row)
  k8s_component.unit_exposed: (row)
  k8s_component.replaced: (row, pid)
  k8s_component.install_unit: (row)
  k8s_component.restart: (name)
  k8s_component.retry: (name)
  k8s_component.tell: (name, step, said, **facts)
  k8s_component.complaint: (name, since=None)
  k8s_config.load: (defaults=None, fresh=False)
  k8s_config.resolve: (defaults, pillar, node=None)
  k8s_config.lease: (name, flags, config=None)
  k8s_config.start_script: (row, checksum)
  k8s_config.unit_text: (row)
  k8s_declared.over: (defaults, pillar, node=None)
  k8s_declared.nearest: (word, known)
  k8s_encryption.live: ()
  k8s_encryption.resources: (row=None)
  k8s_encryption.plan: (declared, lives, elsewhere=())
  k8s_encryption.parse: (text, where)
  k8s_encryption.left: (row=None)
  k8s_encryption.rewrite: (row=None)
  k8s_etcdctl.environment: (row, directory=None)
  k8s_etcdctl.own_urls: (row, flags)
  k8s_etcdctl.whole: (row, directory=None)
  k8s_etcdctl.get: (row, prefix, directory=None)
  k8s_etcdctl.put: (row, key, value, directory=None)
  k8s_etcdctl.health: (row, directory=None)
  k8s_etcdctl.leads: ()
  k8s_etcdctl.hand_over: (row)
  k8s_generation.digest: (row)
  k8s_generation.draft: (row)
  k8s_generation.sweep_drafts: ()
  k8s_generation.links: (home)
  k8s_generation.intact: (home, name)
  k8s_generation.flags: (home, link='live')
  k8s_generation.staged_flags: (row, directory)
  k8s_generation.with_flags: (start, exchanged)
  k8s_generation.release: (home, link='live')
  k8s_generation.binary: (home, link='live')
  k8s_generation.differences: (row, link='live')
  k8s_generation.action: (row, changes)
  k8s_generation.prepare: (row)
  k8s_generation.promote: (home, name, link='live')
  k8s_generation.failures: (home)
  k8s_generation.remember_failure: (home, name, reason)
  k8s_generation.forget_failures: (home)
  k8s_generation.prune: (home, keep)
  k8s_generation.promoted_at: (home)
  k8s_generation.touch: (home)
  k8s_generation.sha256: (home, file, link='live')
  k8s_health.status: ()
  k8s_health.probe: (row, since=None, thorough=False)
  k8s_health.wait: (row, since=None, timeout_s=None, consecutive=None, thorough=None)
  k8s_health.api: (row, path, method='GET', body=None, content_type='application/json')
  k8s_health.lease: (row, link='live')
  k8s_health.ask: (address, port, path, authority=None, pair=None)
  k8s_health.serves: (row, patience_s=0)
  k8s_health.foreign_serves: (row, directory)
  k8s_host.disk: (components)
  k8s_host.ports: (row)
  k8s_kept.write: (path, text)
  k8s_kept.move: (source, target)
  k8s_kept.keep: (directory, path, name=None, stamp=None, most=None)
  k8s_kept.now: ()
  k8s_kept.listed: (directory, name='**')
  k8s_kept.candidates: (directory, name)
  k8s_kept.restore: (directory, name, source=None)
  k8s_kept.sweep: (directory)
  k8s_kept.locked: (directory)
  k8s_kubeconfig.render: (server, cluster, user, authority, certificate, key, embed=True)
  k8s_kubeconfig.from_references: (server, cluster, user, authority, certificate, key, embed=True)
  k8s_kubeconfig.differences: (name, text, mode='0600', user=None, group=None)
  k8s_kubeconfig.write: (name, text, mode='0600', user=None, group=None, keep=None)
  k8s_kubeconfig.certificate: (text)
  k8s_kubeconfig.pair: (text)
  k8s_object.differences: (api, document)
  k8s_object.apply: (api, document)
  k8s_overlap.writes: (row, directory=None)
  k8s_overlap.accepts: (components, drafts=None)
  k8s_overlap.encryption: (row, directory=None)
  k8s_overlap.differing: (new, old)
  k8s_overlap.refusals: (things, records)
  k8s_overlap.covers: (pattern, resource)
  k8s_pki.differences: (pki, force=False, exists='', dropped=False)
  k8s_pki.make: (pki, force=False, exists='', dropped=False)
  k8s_pki.begun: (pki)
  k8s_pki.make_key: (pki, path)
  k8s_pki.public_half: (pki, name, key)
  k8s_pki.cross_half: (pki, name, present, following)
  k8s_pki.has_ended: (path)
  k8s_preflight.check: (changing, components)
  k8s_preflight.problems: (row)
  k8s_preflight.versions: (components, others)
  k8s_preflight.etcd: (components, directory=None)
  k8s_preflight.publish: (components=None)
  k8s_preflight.not_accepted: (components, others=None, drafts=None)
  k8s_rehearsal.due: (components)
  k8s_rehearsal.needed: (row, generation)
  k8s_rehearsal.alone: (row)
  k8s_rehearsal.perform: (components, names)
  k8s_roll.plan: (cfg, scheduled=False, test=False)
  k8s_rotation.plan: (pki, authority=None, until=None)
  k8s_rotation.managed: (pki)
  k8s_rotation.status: (directory)
  k8s_rotation.said: (name, step)
  k8s_rotation.differences: (pki, names, step)
  k8s_rotation.advance: (pki, names, step)
  k8s_rotation.pending: (pki, name)
  k8s_rotation.settle: (pki, name)
  k8s_rotation.chain: (pki, name)
  k8s_scene.apiserver: (api, resources)
  k8s_scene.unreadable: (api, resources)
  k8s_scene.controllers: (api, rows, timeout_s)
  k8s_skew.neighbours: (row, directory=None)
  k8s_skew.version_refusals: (declared, live, others, ignore=())
  k8s_skew.newer_than_api: (row)
  k8s_skew.clock_refusals: (answers, limit_s, here='this node')
  k8s_skew.override: (name)
  k8s_snapshot.save: (row, target, max_mib=None)
  k8s_snapshot.keep: (row, label)
  k8s_stage.clear: ()
  k8s_stage.sweep: ()
  k8s_stage.build: (addresses)
  k8s_stage.leave: ()
  k8s_stage.restore: (row, snapshot, member, peer_url=PEER_URL)
  k8s_stage.leave_out: (environment, etcdctl, prefix, leases)
  k8s_stage.dress: (row, generation, exchanged)
  k8s_stage.start: (row, data=None)
  k8s_stage.start_plain_etcd: (row, data)
  k8s_stage.inside: (function, *args, **kwargs)
  k8s_turn.take: (row, directory=None)
  k8s_turn.held: (handle)
  k8s_turn.release: (handle)
  k8s_turn.refusals: (row, directory=None)
  k8s_turn.neighbours_ready: (row, directory=None)
states:
  k8s_binary.reachable: (name, rows)
  k8s_binary.installed: (name, row)
  k8s_binary.linked: (name, row)
  k8s_binary.pruned: (name, row)
  k8s_component.running: (name, component)
  k8s_encryption.rewritten: (name, api)
  k8s_health.ready: (name, components, timeout_s=75)
  k8s_kubeconfig.managed: (name, server, cluster, user, authority, certificate, key, embed=True, mode='0600', owner=None, group=None, keep=None)
  k8s_object.applied: (name, api, document)
  k8s_pki.managed: (name, pki, force=False, exists='', dropped=False)
  k8s_pki.rotated: (name, pki, authorities, step)
  k8s_preflight.passed: (name, components)
  k8s_rehearsal.passed: (name, components)
  k8s_sls.applied: (name, mods=None)
runners:
  k8s_rollout.deploy: (pillar=None, test=None)
  k8s_rollout.renew: (force=False, pillar=None, test=None)
  k8s_rollout.rotate_ca: (authority, until=None, pillar=None, test=None)
  k8s_rollout.rotate_service_account: (until=None, pillar=None, test=None)
  k8s_rollout.rotate_encryption: (pillar=None, test=None)
  k8s_rollout.last: ()
sls:
  - kubernetes_controller
  - kubernetes_controller.apiserver
  - kubernetes_controller.binaries
  - kubernetes_controller.controller_manager
  - kubernetes_controller.encryption
  - kubernetes_controller.etcd
  - kubernetes_controller.health
  - kubernetes_controller.links
  - kubernetes_controller.objects
  - kubernetes_controller.orchestrate.deploy
  - kubernetes_controller.orchestrate.pki
  - kubernetes_controller.orchestrate.renew
  - kubernetes_controller.orchestrate.rotate_ca
  - kubernetes_controller.orchestrate.rotate_encryption
  - kubernetes_controller.orchestrate.rotate_service_account
  - kubernetes_controller.preflight
  - kubernetes_controller.prepare
  - kubernetes_controller.rehearsal
  - kubernetes_controller.scheduler
json:
  record:
    - failures
    - jid
    - nodes
    - not_started
    - pids
    - result
    - retcode
    - rows
    - seconds
    - started
    - steps
    - test
    - what
  record.rows:
    - away_s
    - component
    - from
    - node
    - process
    - result
    - seconds
    - step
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
  progress event:
    - component
    - said
    - step
  k8s_encryption.live:
    - elsewhere
    - providers
    - serves
  k8s_health.status:
    - certificates of *
    - etcd *
    - pillar
metrics: []
alerts: []
command_line_pillar:
  - authority
  - force
  - scheduled
  - until
top_level_pillar:
  - kubernetes_controller
  - kubernetes_controller_pki
rollout_ignore:
  - downgrade
  - etcd
  - etcd-ports
  - neighbours
  - overlap
  - skew
  - turn
pillar:
  release: 1.37.2
  controllers: {}
  interface: tap0
  cluster:
    name: kubernetes
    domain: cluster.local
    pod_cidr: 10.200.0.0/16
    service_cidr: 10.32.0.0/16
  endpoint:
    host: ''
    port: 6443
  conf_dir: /var/lib/kubernetes
  bin_dir: /usr/local/bin
  release_dir: /opt/kubernetes
  log_dir: /var/log/kubernetes
  binaries:
    names:
      - kube-apiserver
      - kube-controller-manager
      - kube-scheduler
      - kubectl
    mirror: https://dl.k8s.io
    checksums: {}
    algorithm: sha256
    timeout_s: 60
  rollout:
    mode: automatic
    adopt: false
    drop_encryption_keys: false
    ignore: []
    keep_generations: 5
    keep_releases: 3
    preflight:
      max_clock_skew_s: 5
      min_free_mib: 200
    record_dir: /var/log/kubernetes_controller
    turn:
      key: /kubernetes_controller/turn
      timeout_s: 900
      ttl_s: 15
      neighbours_timeout_s: 60
      settle_s: 3
    rehearsal:
      enabled: true
      data: snapshot
      max_mib: 1024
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
          rules:
            - level: None
              nonResourceURLs:
                - /healthz*
                - /livez*
                - /readyz*
                - /version
                - /metrics
            - level: None
              resources:
                - group: coordination.k8s.io
                  resources:
                    - leases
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
        ReadWritePaths: '{log_dir}/kube-apiserver'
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
        sans:
          - '{address}'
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
        sans:
          - '{address}'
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
      initial-cluster-state: new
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
      Service:
        Type: notify
        LimitNOFILE: 65536
        OOMScoreAdjust: -500
        ReadWritePaths: '{data_dir}'
        TimeoutStartSec: 90
        TimeoutStopSec: 30
    probe:
      path: /health
  unit:
    Service:
      ExecStart: /bin/sh {live}/start
      User: '{user}'
      Group: '{group}'
      Restart: always
      RestartSec: 1
      CapabilityBoundingSet: ''
      LockPersonality: true
      MemoryDenyWriteExecute: true
      NoNewPrivileges: true
      PrivateDevices: true
      PrivateTmp: true
      ProcSubset: pid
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
    directory: /srv/kubernetes_controller/pki
    pillar: kubernetes_controller_pki
    files: {}
    algorithm: ec
    key_size_bits: 256
    days_valid: 365
    days_remaining: 90
    days_warning: 14
    authorities:
      kubernetes:
        managed: true
        common_name: kubernetes-ca
        days_valid: 3650
      signer:
        managed: true
        enabled: true
        common_name: kubernetes-csr-signer-ca
        days_valid: 3650
      etcd:
        managed: true
        common_name: etcd-ca
        days_valid: 3650
      front-proxy:
        managed: true
        common_name: kubernetes-front-proxy-ca
        days_valid: 3650
    service_account:
      managed: true
    encryption:
      managed: true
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
          - localhost
          - 127.0.0.1
          - '{id}'
          - '{address}'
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
          - localhost
          - 127.0.0.1
          - '{id}'
          - '{address}'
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
      admin:
        authority: kubernetes
        usage:
          - clientAuth
        common_name: kubernetes-admin
        organization: system:masters
        for: master
  admin:
    kubeconfig: '{directory}/admin/kubeconfig'
    server: ''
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
