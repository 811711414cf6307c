# Written by tests/support/interface.py. A release does not change: never edit this file to make a test pass.
commit: 4a7b5bd
version: 1.2.0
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
  - turn
  - unknown-fields
  - unmanaged-pods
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
      runc_release: 1.5.3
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
