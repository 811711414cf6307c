# This file has the defaults that are whole documents, or that differ between components. The other defaults are in
# _utils/k8s_core/model/config/sections.py, and docs/pillar-keys.md lists all keys. docs/pillar.md explains how the pillar is
# merged over the defaults, and what the placeholders in braces stand for.
version: 2.0.0 # of the formula; after a change, run tools/stamp-version

apiserver:
  user: kube-apiserver
  group: kube-apiserver
  settings:
    advertise-address: "{address}"
    allow-privileged: true
    audit-log-maxage: 30 # days
    audit-log-maxbackup: 10 # files
    audit-log-maxsize: 100 # MiB per file
    audit-log-path: "{log_dir}/kube-apiserver/audit.log"
    audit-policy-file: "{live}/audit-policy.yaml"
    # kube-apiserver does not accept oidc-* flags together with this file, nor anonymous-auth if the file has `anonymous`.
    authentication-config: "{live}/authentication.yaml"
    authorization-mode: [Node, RBAC]
    bind-address: "{address}" # with 0.0.0.0 (all addresses), the gate checks the controller's address
    client-ca-file: "{live}/client-ca.crt"
    enable-admission-plugins: [NodeRestriction] # in addition to those that Kubernetes enables by itself
    encryption-provider-config: "{live}/encryption.yaml"
    encryption-provider-config-automatic-reload: true
    etcd-cafile: "{live}/etcd-ca.crt"
    etcd-certfile: "{live}/etcd-client.crt"
    etcd-keyfile: "{live}/etcd-client.key"
    etcd-servers: "{etcd_servers}" # see etcd:servers
    goaway-chance: 0.001 # 0 to 0.02: the fraction of requests after which a client must reconnect, which spreads the load
    kubelet-certificate-authority: "{live}/kubelet-ca.crt"
    kubelet-client-certificate: "{live}/kubelet-client.crt"
    kubelet-client-key: "{live}/kubelet-client.key"
    kubelet-preferred-address-types: [InternalIP, Hostname, ExternalIP]
    profiling: false
    proxy-client-cert-file: "{live}/front-proxy-client.crt" # also authenticates the formula's own API requests
    proxy-client-key-file: "{live}/front-proxy-client.key"
    requestheader-allowed-names: [front-proxy-client]
    requestheader-client-ca-file: "{live}/front-proxy-ca.crt"
    requestheader-extra-headers-prefix: X-Remote-Extra-
    requestheader-group-headers: X-Remote-Group
    requestheader-username-headers: X-Remote-User
    secure-port: "{port}" # set apiserver:port instead
    service-account-extend-token-expiration: false
    # One issuer or a list. New tokens name the first, and all are accepted. To replace an issuer, see docs/networking.md.
    service-account-issuer: "https://kubernetes.default.svc.{domain}"
    service-account-key-file: "{live}/service-account.pub"
    service-account-max-token-expiration: 24h # without this flag, Kubernetes allows 136 years
    service-account-signing-key-file: "{live}/service-account.key"
    service-cluster-ip-range: "{service_cidr}" # set cluster:service_cidr instead
    shutdown-delay-duration: 3s # at least 2 s more than the load balancer needs to notice a failure (fall x inter)
    shutdown-send-retry-after: true # without it each restart takes 60 s more
    shutdown-watch-termination-grace-period: 1ms # ends watches at once; with 0, the port would be closed 2 s longer
    tls-cert-file: "{live}/tls.crt"
    tls-cipher-suites: &ciphers # for TLS 1.2; the suites of TLS 1.3 cannot be configured
      - TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256
      - TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384
      - TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256
      - TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256
      - TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384
      - TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256
    tls-min-version: VersionTLS12 # or VersionTLS13
    tls-private-key-file: "{live}/tls.key"
  # Each entry is a file of the generation, and names one source of its content: pki (names of certificates or keys, which are
  # concatenated), yaml or text (written here), encryption (the key `encryption` below), kubeconfig, or pillar (a pillar key).
  # reload: the component rereads the file by itself, and the gate can verify that. A change of any other file causes a restart.
  # fits: keep only the certificate that matches this key, because a file used for signing must have exactly one certificate.
  files:
    ca.crt: {pki: [kubernetes-ca.crt]} # the CA with which the gate verifies the API server
    client-ca.crt: {pki: [kubernetes-ca.crt, signer-ca.crt]}
    kubelet-ca.crt: {pki: [kubernetes-ca.crt, signer-ca.crt]}
    tls.crt: {pki: [apiserver.crt], reload: true}
    tls.key: {pki: [apiserver.key], reload: true}
    kubelet-client.crt: {pki: [apiserver-kubelet-client.crt]}
    kubelet-client.key: {pki: [apiserver-kubelet-client.key]}
    etcd-ca.crt: {pki: [etcd-ca.crt]}
    etcd-client.crt: {pki: [apiserver-etcd-client.crt]}
    etcd-client.key: {pki: [apiserver-etcd-client.key]}
    front-proxy-ca.crt: {pki: [front-proxy-ca.crt]}
    front-proxy-client.crt: {pki: [front-proxy-client.crt]}
    front-proxy-client.key: {pki: [front-proxy-client.key]}
    service-account.pub: {pki: [service-account.pub]}
    service-account.key: {pki: [service-account.key]}
    encryption.yaml: {encryption: true} # the API server rereads it within a minute; the formula restarts it to be sure
    # Anonymous requests: only health checks. To let users log in with OIDC, add `jwt`: docs/access.md.
    authentication.yaml:
      yaml:
        apiVersion: apiserver.config.k8s.io/v1
        kind: AuthenticationConfiguration
        anonymous:
          enabled: true
          conditions: [{path: /livez}, {path: /readyz}, {path: /healthz}]
    # The policy decides what the audit log records. The first matching rule applies.
    audit-policy.yaml:
      yaml:
        apiVersion: audit.k8s.io/v1
        kind: Policy
        omitStages: [RequestReceived]
        omitManagedFields: true
        rules:
          - {level: None, nonResourceURLs: ["/healthz*", "/livez*", "/readyz*", /metrics]}
          - level: Metadata # not limited by verb, because over WebSocket each of these requests is a `get`
            resources: [{group: "", resources: ["*/exec", "*/attach", "*/portforward", "*/proxy", pods/ephemeralcontainers]}]
          - level: Metadata
            resources:
              - {group: "", resources: [secrets, serviceaccounts/token]}
              - {group: authentication.k8s.io, resources: [tokenreviews]}
          - level: None
            verbs: [get, list, watch]
            resources: &leases [{group: coordination.k8s.io, resources: [leases]}]
          - level: None
            users: ["system:apiserver", "system:kube-controller-manager", "system:kube-scheduler"]
            resources: *leases
          - {level: None, userGroups: ["system:nodes"], namespaces: [kube-node-lease], resources: *leases}
          - {level: Metadata, namespaces: [kube-system, kube-node-lease], resources: *leases}
          - {level: None, resources: *leases} # all other leases, which their leaders renew every two seconds
          - level: None
            verbs: [watch, list, get]
            userGroups: ["system:nodes", "system:serviceaccounts:kube-system"]
          - level: None
            resources: [{group: "", resources: [events]}, {group: events.k8s.io, resources: [events]}]
          - {level: Metadata, resources: [{group: "", resources: [configmaps]}]}
          - {level: Metadata, verbs: [get, list, watch]}
          - level: Request
            resources:
              - {group: rbac.authorization.k8s.io}
              - {group: certificates.k8s.io}
              - {group: admissionregistration.k8s.io}
          - {level: Metadata}
  # The preflight checks each of these certificates for its key, CA, usage, names and validity dates.
  pairs:
    tls.crt: {key: tls.key, authority: ca.crt, usage: serverAuth, sans: ["{address}", "{endpoint_host}", "{endpoint_address}"]}
    kubelet-client.crt: {key: kubelet-client.key, authority: ca.crt, usage: clientAuth}
    etcd-client.crt: {key: etcd-client.key, authority: etcd-ca.crt, usage: clientAuth}
    front-proxy-client.crt: {key: front-proxy-client.key, authority: front-proxy-ca.crt, usage: clientAuth}
  directories:
    "{log_dir}/kube-apiserver": "0750"
  unit:
    Unit:
      Description: Kubernetes API server
      Documentation: https://kubernetes.io/docs/reference/command-line-tools-reference/kube-apiserver/
      Wants: network-online.target
      After: [network-online.target, etcd.service]
      StartLimitIntervalSec: 0 # seconds; 0: systemd restarts it however often it exits
    Service:
      Type: notify # only the API server and etcd tell systemd when they are up
      LimitNOFILE: 65536 # open files
      # The API server needs chown, because it gives a new audit log the owner of the previous log.
      SystemCallFilter: ["@system-service", "~@privileged @resources", "chown fchownat"]
      TimeoutStartSec: 90 # seconds
      TimeoutStopSec: 75 # seconds; at least shutdown-delay-duration + 15, or + 65 without send-retry-after
  probe: {path: /readyz}

controller_manager:
  conf_dir: /var/lib/kube-controller-manager
  port: 10257
  user: kube-controller-manager
  group: kube-controller-manager
  settings:
    allocate-node-cidrs: true
    authentication-kubeconfig: "{live}/kubeconfig"
    authorization-kubeconfig: "{live}/kubeconfig"
    bind-address: "{address}" # the health checks use this address, too
    client-ca-file: "{live}/client-ca.crt"
    cluster-cidr: "{pod_cidr}"
    cluster-name: "{cluster_name}"
    cluster-signing-cert-file: "{live}/signer.crt" # left out if pki:authorities:signer:enabled is false
    cluster-signing-key-file: "{live}/signer.key"
    kubeconfig: "{live}/kubeconfig"
    leader-elect: true
    profiling: false
    requestheader-allowed-names: [front-proxy-client]
    requestheader-client-ca-file: "{live}/front-proxy-ca.crt"
    root-ca-file: "{live}/ca.crt" # what pods get as the cluster's CA
    secure-port: "{port}" # set controller_manager:port instead
    service-account-private-key-file: "{live}/service-account.key"
    service-cluster-ip-range: "{service_cidr}"
    terminated-pod-gc-threshold: 12500 # how many terminated pods are kept
    # If you set these two to null, and also tls.crt and tls.key in `files`, the controller manager makes its own certificate,
    # which the gate does not verify.
    tls-cert-file: "{live}/tls.crt"
    tls-cipher-suites: *ciphers
    tls-min-version: VersionTLS12
    tls-private-key-file: "{live}/tls.key"
    use-service-account-credentials: true
  files:
    ca.crt: {pki: [kubernetes-ca.crt]}
    client-ca.crt: {pki: [kubernetes-ca.crt, signer-ca.crt]}
    tls.crt: {pki: [controller-manager-server.crt], reload: true}
    tls.key: {pki: [controller-manager-server.key], reload: true}
    signer.crt: {pki: [signer-ca.crt], fits: signer-ca.key}
    signer.key: {pki: [signer-ca.key]}
    front-proxy-ca.crt: {pki: [front-proxy-ca.crt]}
    service-account.key: {pki: [service-account.key]}
    kubeconfig:
      kubeconfig:
        server: "{api_server}" # the controller's own API server, which is never older than this component
        user: system:kube-controller-manager
        authority: [kubernetes-ca.crt]
        certificate: controller-manager.crt
        key: controller-manager.key
        embed: true # false: the credentials are separate files beside the kubeconfig
  pairs:
    tls.crt: {key: tls.key, authority: ca.crt, usage: serverAuth}
    signer.crt: {key: signer.key}
    kubeconfig: {authority: ca.crt, usage: clientAuth}
  directories: {}
  unit:
    Unit:
      Description: Kubernetes controller manager
      Documentation: https://kubernetes.io/docs/reference/command-line-tools-reference/kube-controller-manager/
      Wants: network-online.target
      After: [network-online.target, kube-apiserver.service]
      StartLimitIntervalSec: 0 # seconds; 0: systemd restarts it however often it exits
    Service:
      Type: exec
      TimeoutStopSec: 30 # seconds
  probe: {path: /healthz, lease: "{lease}"}

scheduler:
  conf_dir: /var/lib/kube-scheduler
  port: 10259
  user: kube-scheduler
  group: kube-scheduler
  settings:
    authentication-kubeconfig: "{live}/kubeconfig"
    authorization-kubeconfig: "{live}/kubeconfig"
    bind-address: "{address}"
    client-ca-file: "{live}/client-ca.crt"
    config: "{live}/scheduler.yaml"
    profiling: false # deprecated, but the CIS benchmark checks only this flag
    requestheader-allowed-names: [front-proxy-client]
    requestheader-client-ca-file: "{live}/front-proxy-ca.crt"
    secure-port: "{port}"
    tls-cert-file: "{live}/tls.crt"
    tls-cipher-suites: *ciphers
    tls-min-version: VersionTLS12
    tls-private-key-file: "{live}/tls.key"
  config:
    apiVersion: kubescheduler.config.k8s.io/v1
    kind: KubeSchedulerConfiguration
    clientConnection: {kubeconfig: "{live}/kubeconfig"}
    enableProfiling: false
    leaderElection: {leaderElect: true}
  files:
    ca.crt: {pki: [kubernetes-ca.crt]}
    client-ca.crt: {pki: [kubernetes-ca.crt, signer-ca.crt]}
    tls.crt: {pki: [scheduler-server.crt], reload: true}
    tls.key: {pki: [scheduler-server.key], reload: true}
    front-proxy-ca.crt: {pki: [front-proxy-ca.crt]}
    scheduler.yaml: {config: true}
    kubeconfig:
      kubeconfig:
        server: "{api_server}"
        user: system:kube-scheduler
        authority: [kubernetes-ca.crt]
        certificate: scheduler.crt
        key: scheduler.key
        embed: true
  pairs:
    tls.crt: {key: tls.key, authority: ca.crt, usage: serverAuth}
    kubeconfig: {authority: ca.crt, usage: clientAuth}
  directories: {}
  unit:
    Unit:
      Description: Kubernetes scheduler
      Documentation: https://kubernetes.io/docs/reference/command-line-tools-reference/kube-scheduler/
      Wants: network-online.target
      After: [network-online.target, kube-apiserver.service]
      StartLimitIntervalSec: 0 # seconds; 0: systemd restarts it however often it exits
    Service:
      Type: exec
      TimeoutStopSec: 30 # seconds
  probe: {path: /readyz, lease: "{lease}"}

etcd:
  user: etcd
  group: etcd
  settings:
    name: "{id}"
    data-dir: "{data_dir}"
    # etcd reads the initial-* flags only at a member's first start, so they are not part of a generation. The formula sets
    # initial-cluster-state itself.
    initial-advertise-peer-urls: "{etcd_peer_url}"
    initial-cluster: "{etcd_initial_cluster}"
    initial-cluster-token: "{cluster_name}"
    listen-peer-urls: "{etcd_peer_url}"
    listen-client-urls: "{etcd_client_url}"
    advertise-client-urls: "{etcd_client_url}"
    client-cert-auth: true
    peer-client-cert-auth: true
    trusted-ca-file: "{live}/etcd-ca.crt"
    cert-file: "{live}/server.crt"
    key-file: "{live}/server.key"
    peer-trusted-ca-file: "{live}/etcd-ca.crt"
    peer-cert-file: "{live}/peer.crt"
    peer-key-file: "{live}/peer.key"
    cipher-suites: *ciphers # for TLS 1.2; set this to null if tls-min-version is TLS1.3
    tls-min-version: TLS1.2
  files:
    etcd-ca.crt: {pki: [etcd-ca.crt]}
    server.crt: {pki: [etcd-server.crt], reload: true}
    server.key: {pki: [etcd-server.key], reload: true}
    peer.crt: {pki: [etcd-peer.crt]}
    peer.key: {pki: [etcd-peer.key]}
  pairs:
    server.crt: {key: server.key, authority: etcd-ca.crt, usage: serverAuth, sans: ["{address}"]}
    peer.crt: {key: peer.key, authority: etcd-ca.crt, usage: clientAuth, sans: ["{address}"]}
  directories:
    "{data_dir}": "0700"
  unit:
    Unit:
      Description: etcd
      Documentation: https://etcd.io/docs/
      Wants: network-online.target
      After: network-online.target
      StartLimitIntervalSec: 0 # seconds; 0: systemd restarts it however often it exits
      JobRunningTimeoutSec: 90 # how long systemctl and the API server's unit wait for etcd, which keeps starting after that
    Service:
      Type: notify
      LimitNOFILE: 65536 # open files
      OOMScoreAdjust: -999 # the last of the components to be killed
      SystemCallFilter: ["@system-service", "~@privileged @resources", "chown fchownat"] # enable-log-rotation calls chown
      # A new member is ready only when it has received the leader's snapshot, and a restart would start that transfer over.
      TimeoutStartSec: infinity
      TimeoutStopSec: 30 # seconds
  probe: {path: "/health?exclude=NOSPACE"}

# These options apply to the units of all components. Each component's own `unit` is merged over them.
# ProcSubset is not set, because it hides net.core.somaxconn, and Go then limits each listen queue to 128 connections.
unit:
  Service:
    ExecStart: /bin/sh {live}/start
    User: "{user}"
    Group: "{group}"
    Restart: always
    RestartSec: 1 # seconds
    OOMScoreAdjust: -998 # if memory is short, the kernel kills the highest score first; guaranteed pods have -997
    # The following options limit what the processes can do, see systemd.exec(5). The formula also hides the directories of
    # the other components (InaccessiblePaths), except those that a flag names.
    CapabilityBoundingSet: "" # a port below 1024 needs CAP_NET_BIND_SERVICE here and in AmbientCapabilities
    LimitCORE: 0 # a core dump has the keys of the process in it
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
    ProtectSystem: strict # a component can write only to its `directories` and to ReadWritePaths
    RemoveIPC: true
    RestrictAddressFamilies: AF_INET AF_INET6 AF_UNIX
    RestrictNamespaces: true
    RestrictRealtime: true
    RestrictSUIDSGID: true
    SystemCallArchitectures: native
    SystemCallFilter: ["@system-service", "~@privileged @resources"]
    UMask: "0077"
  Install:
    WantedBy: multi-user.target

encryption:
  - resources: [secrets]
    providers:
      - secretbox: {keys: [encryption-key1]}
      - identity: {}

pki:
  authorities:
    kubernetes: {common_name: kubernetes-ca}
    signer: {common_name: kubernetes-csr-signer-ca}
    etcd: {common_name: etcd-ca}
    front-proxy: {common_name: kubernetes-front-proxy-ca}
  certificates:
    apiserver:
      authority: kubernetes
      usage: [serverAuth]
      common_name: kube-apiserver
      sans:
        - kubernetes
        - kubernetes.default
        - kubernetes.default.svc
        - kubernetes.default.svc.{domain}
        - localhost
        - 127.0.0.1
        - "{service_ip}"
        - "{id}"
        - "{address}"
        - "{endpoint_host}"
        - "{endpoint_address}"
    # Kubelets know the API server by this name; objects:kubelet-client-binding gives it its rights.
    apiserver-kubelet-client: {authority: kubernetes, usage: [clientAuth], common_name: kube-apiserver-kubelet-client}
    # No machine has the address 0.0.0.0, so etcd accepts this certificate from a client, but not from a peer.
    apiserver-etcd-client: {authority: etcd, usage: [clientAuth], common_name: kube-apiserver, sans: [0.0.0.0]}
    front-proxy-client: {authority: front-proxy, usage: [clientAuth], common_name: front-proxy-client}
    controller-manager: {authority: kubernetes, usage: [clientAuth], common_name: "system:kube-controller-manager"}
    # Clients of the API server trust this CA, so the certificate must not name the controller or its address.
    controller-manager-server:
      authority: kubernetes
      usage: [serverAuth]
      common_name: kube-controller-manager
      sans: [kube-controller-manager] # with the controller's name or address, it could impersonate the API server
    scheduler: {authority: kubernetes, usage: [clientAuth], common_name: "system:kube-scheduler"}
    scheduler-server:
      authority: kubernetes
      usage: [serverAuth]
      common_name: kube-scheduler
      sans: [kube-scheduler] # with the controller's name or address, it could impersonate the API server
    etcd-server:
      authority: etcd
      usage: [serverAuth, clientAuth]
      common_name: "{id}"
      sans: [localhost, 127.0.0.1, "{id}", "{address}"]
    etcd-peer:
      authority: etcd
      usage: [serverAuth, clientAuth]
      common_name: "{id}"
      sans: ["{id}", "{address}", etcd-peer] # see etcd:settings:peer-cert-allowed-hostname
    admin:
      authority: kubernetes
      usage: [clientAuth]
      common_name: kubernetes-admin
      organization: kubernetes-controller:admins # the group that objects:admins-binding gives its rights
      days_valid: 30
      for: master

# Each node gets these files, in addition to its certificate and the CAs.
worker:
  containerd:
    version: 2 # the format that both containerd 1.6 and containerd 2 read
    plugins:
      io.containerd.grpc.v1.cri:
        cni: {bin_dir: /opt/cni/bin} # where pod networks put their plugins; Debian has /usr/lib/cni
        containerd:
          runtimes:
            runc: {runtime_type: io.containerd.runc.v2, options: {SystemdCgroup: true}}
  files:
    bootstrap.kubeconfig:
      apiVersion: v1
      kind: Config
      clusters: [{name: kubernetes, cluster: {server: "{server}", certificate-authority: /etc/kubernetes/ca.crt}}]
      users:
        - name: kubelet
          user: {client-certificate: /etc/kubernetes/kubelet.crt, client-key: /etc/kubernetes/kubelet.key}
      contexts: [{name: kubernetes, context: {cluster: kubernetes, user: kubelet}}]
      current-context: kubernetes
    kubelet.yaml:
      apiVersion: kubelet.config.k8s.io/v1beta1
      kind: KubeletConfiguration
      authentication: {anonymous: {enabled: false}, x509: {clientCAFile: /etc/kubernetes/client-ca.crt}}
      # An API server that has just started has not loaded the roles yet, and denies everybody. By default, the kubelet caches a
      # denial for 30 s.
      authorization: {mode: Webhook, webhook: {cacheUnauthorizedTTL: 2s}}
      clusterDNS: ["{dns_ip}"]
      clusterDomain: "{domain}"
      rotateCertificates: true
      tlsCertFile: /etc/kubernetes/kubelet.crt
      tlsPrivateKeyFile: /etc/kubernetes/kubelet.key
      tlsCipherSuites: # for TLS 1.2, spelled as in the CIS benchmark
        - TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256
        - TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384
        - TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305
        - TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256
        - TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384
        - TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305
    kube-proxy.yaml:
      apiVersion: kubeproxy.config.k8s.io/v1alpha1
      kind: KubeProxyConfiguration
      clientConnection: {kubeconfig: /var/lib/kubelet/kubeconfig}
      clusterCIDR: "{pod_cidr}"
      hostnameOverride: "{id}"
      mode: nftables
    kubelet.service: |
      [Unit]
      Description=kubelet
      After=network-online.target containerd.service
      Wants=network-online.target
      StartLimitIntervalSec=0

      [Service]
      # A kubelet that asks for a client certificate refuses `kubectl logs` for 10 s. After a rotation it uses the master's.
      ExecStartPre=-/bin/sh -c 'umask 077; cd /var/lib/kubelet/pki && [ ! -e kubelet-client-current.pem ] \
        && ls kubelet-client-2*.pem && cat /etc/kubernetes/kubelet.crt /etc/kubernetes/kubelet.key >kubelet-client-master.pem \
        && ln -sf kubelet-client-master.pem kubelet-client-current.pem'
      # Unless kubelet.yaml sets them: pods cannot reach systemd-resolved's stub, and containerd 1 does not report its driver.
      ExecStartPre=/bin/sh -c 'exec >/run/kubelet.env; \
        if ! grep -q ^resolvConf: /etc/kubernetes/kubelet.yaml && grep -q "^nameserver 127.0.0.53" /etc/resolv.conf; \
        then echo RESOLV_CONF=--resolv-conf=/run/systemd/resolve/resolv.conf; fi; \
        if ! grep -q ^cgroupDriver: /etc/kubernetes/kubelet.yaml && containerd config dump | grep -q "SystemdCgroup = true" \
        && ! /proc/`systemctl show --value -p MainPID containerd`/exe --version | grep -q " v*[2-9][.]"; \
        then echo CGROUP_DRIVER=--cgroup-driver=systemd; fi'
      EnvironmentFile=-/run/kubelet.env
      ExecStart=kubelet --config=/etc/kubernetes/kubelet.yaml --bootstrap-kubeconfig=/etc/kubernetes/bootstrap.kubeconfig \
        --kubeconfig=/var/lib/kubelet/kubeconfig --hostname-override={id} --node-ip={address} $RESOLV_CONF $CGROUP_DRIVER
      Restart=always
      RestartSec=2

      [Install]
      WantedBy=multi-user.target
    kube-proxy.service: |
      [Unit]
      Description=kube-proxy
      After=kubelet.service
      Wants=kubelet.service
      StartLimitIntervalSec=0

      [Service]
      ExecStartPre=/bin/sh -c 'until [ -e /var/lib/kubelet/pki/kubelet-client-current.pem ]; do sleep 0.2; done'
      ExecStart=kube-proxy --config=/etc/kubernetes/kube-proxy.yaml
      Restart=always
      RestartSec=2

      [Install]
      WantedBy=multi-user.target
    # The files of flanneld exist only with flannel:managed. The formula adds the ranges and the backend's type to this one.
    flanneld.json: {EnableNFTables: true}
    flanneld.conflist: # flanneld.sh fills in $MTU and $RANGES
      cniVersion: 0.4.0 # the newest that the plugins of all supported distributions know
      name: flannel
      plugins:
        - type: bridge
          bridge: cni0
          isDefaultGateway: true
          hairpinMode: true
          mtu: $MTU
          ipam: {type: host-local, ranges: $RANGES, dataDir: /run/flannel/leases} # in /run, so a power cut leaks no address
        - {type: portmap, capabilities: {portMappings: true}}
    flanneld.service: |
      [Unit]
      Description=flanneld
      After=kubelet.service
      # A kubelet that starts may register a new Node, which flanneld has to annotate.
      PartOf=kubelet.service
      StartLimitIntervalSec=0

      [Service]
      Type=notify
      EnvironmentFile=/etc/kubernetes/flanneld.env
      # After a boot, pods must wait for the routes. Without any list, the runtime would take another, such as Podman's.
      ExecStartPre=/bin/sh -c '[ -e /run/flannel/subnet.env ] || truncate -c -s 0 /etc/cni/net.d/10-flanneld.conflist'
      ExecStartPre=/bin/sh -c 'until [ -e /var/lib/kubelet/kubeconfig ] \
        && [ -e /var/lib/kubelet/pki/kubelet-client-current.pem ]; do sleep 0.2; done'
      ExecStart=flanneld --kube-subnet-mgr --kubeconfig-file=/var/lib/kubelet/kubeconfig --ip-masq \
        --net-config-path=/etc/kubernetes/flanneld.json
      ExecStartPost=/bin/sh /etc/kubernetes/flanneld.sh
      Restart=always
      RestartSec=2
      TimeoutStopSec=5

      [Install]
      WantedBy=multi-user.target kubelet.service
    flanneld.sh: |
      # Runs when flanneld is ready: sets the MTU, and gives the container runtime its CNI list.
      set -e
      . /run/flannel/subnet.env
      tunnels=$(ip -brief link show type vxlan | grep -oE '^flannel(-v6)?[.][0-9]+' || true)
      most=$FLANNEL_MTU
      case $tunnels in *-v6*) most=$((most - 20)) ;; esac # flanneld counts with the header of IPv4
      mtu=${POD_MTU:-$most}

      # Neither flanneld nor the bridge plugin changes the MTU of a link that exists.
      for link in $tunnels; do ip link set "$link" mtu "$mtu" || ip link set "$link" mtu "$most"; done
      if [ -e /sys/class/net/cni0 ]; then
        ip -oneline link show master cni0 | grep -v " mtu $mtu " | sed -nE 's/^[0-9]+: ([^@]+)@.* link-netns ([^ ]+).*/\1 \2/p' |
          while read -r link pod; do ip link set "$link" mtu "$mtu" && ip -netns "$pod" link set eth0 mtu "$mtu" || true; done
        ip link set cni0 mtu "$mtu"
      fi
      if [ "$FLANNEL_IPMASQ" = false ]; then # flanneld would leave the rules of its last start
        nft flush chain ip flannel-ipv4 postrtg 2>/dev/null || true
        nft flush chain ip6 flannel-ipv6 postrtg 2>/dev/null || true
      fi

      # subnet.env has the first address of each range, where host-local wants the range.
      ranges=$(
        echo "$FLANNEL_SUBNET" | { IFS=./ read -r a b c d bits; [ -z "$a" ] || echo "$a.$b.$c.$((d - 1))/$bits"; }
        echo "$FLANNEL_IPV6_SUBNET" | sed 's|1/|0/|'
      )
      ranges=$(printf '[{"subnet": "%s"}]\n' $ranges | paste -sd,)
      mkdir -p /etc/cni/net.d /run/flannel/leases
      sed "s|\"[$]MTU\"|$mtu|; s|\"[$]RANGES\"|[$ranges]|" /etc/kubernetes/flanneld.conflist >/etc/cni/net.d/.flanneld
      mv /etc/cni/net.d/.flanneld /etc/cni/net.d/10-flanneld.conflist
    # The files of kube-router reach only the nodes that enforce NetworkPolicies.
    kube-router.service: |
      [Unit]
      Description=kube-router, which enforces NetworkPolicies
      After=kubelet.service kube-router-guard.service
      StartLimitIntervalSec=0

      [Service]
      ExecStart=kube-router --run-router=false --run-service-proxy=false --enable-cni=false --health-port=0 \
        --disable-source-dest-check=false --kubeconfig=/etc/kubernetes/kube-router.kubeconfig --hostname-override={id}
      ExecStartPost=/bin/sh /etc/kubernetes/kube-router.sh await
      CapabilityBoundingSet=CAP_NET_ADMIN CAP_NET_RAW
      NoNewPrivileges=yes
      Restart=always
      RestartSec=2
      TimeoutStopSec=5

      [Install]
      WantedBy=multi-user.target
    kube-router-guard.service: |
      [Unit]
      Description=Holds new pods until kube-router has their rules, and restores the rules after a reload of the firewall
      StartLimitIntervalSec=0

      [Service]
      ExecStartPre=/bin/sh /etc/kubernetes/kube-router.sh prepare
      ExecStart=/bin/sh /etc/kubernetes/kube-router.sh guard
      Restart=always
      RestartSec=2

      [Install]
      WantedBy=multi-user.target
    kube-router.sh: |
      #!/bin/sh
      # Closes the gaps in which kube-router has no rules. What a policy allows is decided by kube-router alone.
      . /etc/kubernetes/kube-router.env
      hold='inet kube-router-hold'

      is_hooked() {
        for program in $PROGRAMS; do
          $program --wait --list-rules FORWARD | grep -q KUBE-ROUTER-FORWARD || return 1
        done
      }

      forwarding_rules() {
        for program in $PROGRAMS; do $program --wait --list-rules KUBE-ROUTER-FORWARD 2>/dev/null; done
      }

      # Each sync ends the chain with this rule.
      is_synced() {
        is_hooked && [ "$(forwarding_rules | grep -c -e '-j ACCEPT$')" -ge "$(echo "$PROGRAMS" | wc -w)" ]
      }

      # The kubelet publishes a pod's address only after its postStart hooks, which may need the network. So a hold expires.
      create_table() {
        nft -f - <<END
      add table $hold
      add set $hold Ingress4 { type ipv4_addr; timeout 15s; }
      add set $hold Ingress6 { type ipv6_addr; timeout 15s; }
      add set $hold Egress4 { type ipv4_addr; timeout 15s; }
      add set $hold Egress6 { type ipv6_addr; timeout 15s; }
      add chain $hold forward { type filter hook forward priority -1; }
      add chain $hold input { type filter hook input priority -1; }
      add chain $hold held
      flush table $hold
      add rule $hold forward ct state new meta l4proto != { icmp, ipv6-icmp } jump held
      add rule $hold input ct state new meta l4proto != { icmp, ipv6-icmp } jump held
      add rule $hold held ip daddr @Ingress4 drop
      add rule $hold held ip6 daddr @Ingress6 drop
      add rule $hold held ip saddr @Egress4 drop
      add rule $hold held ip6 saddr @Egress6 drop
      # The pods that it may reach would refuse it until their nodes know it, too. A lookup would be repeated only after 5 s.
      add rule $hold held ip saddr @Ingress4 th dport != 53 drop
      add rule $hold held ip6 saddr @Ingress6 th dport != 53 drop
      END
      }

      family() {
        case $1 in *:*) echo 6 ;; *) echo 4 ;; esac
      }

      refuse() {
        printf '{"cniVersion": "0.4.0", "code": 11, "msg": "%s"}\n' "$1"
        exit 1
      }

      # The runtime runs this in the place of host-local. A pod that a policy may isolate is held from its first packet on.
      assign_addresses() {
        export PATH="$PATH:$CNI_PATH"
        [ "$CNI_COMMAND" = ADD ] || exec host-local
        tries=0
        until systemctl is-active --quiet kube-router && is_hooked; do
          [ $((tries += 1)) -le 40 ] || refuse 'kube-router does not run, so no NetworkPolicy would apply to this pod'
          sleep 0.5
        done </dev/null
        result=$(host-local) || { echo "$result"; exit 1; }
        namespace=$(echo "$CNI_ARGS" | sed -n 's/.*K8S_POD_NAMESPACE=\([a-z0-9-]*\).*/\1/p')
        url="$SERVER/apis/networking.k8s.io/v1/namespaces/$namespace/networkpolicies"
        policies=$(cd /etc/kubernetes && curl -q --fail --silent --max-time 3 --noproxy '*' --globoff --cacert ca.crt \
          --cert kube-router.crt --key kube-router.key "$url") || policies='"Ingress" "Egress"'
        for direction in $(echo "$policies" | grep -oE '"(In|E)gress"' | tr -d '"' | sort -u); do
          for own in $(echo "$result" | grep -oE '"address": *"[0-9a-f.:]+' | sed 's/.*"//'); do
            nft "add element $hold $direction$(family "$own") { $own }" || refuse 'kube-router-guard does not run'
          done
        done
        echo "$result"
      }

      # Once this node has a pod's rules, the other nodes get one more second for theirs.
      release() {
        rules=$(forwarding_rules)
        for own; do
          case $rules in *" -s $own/"*) ;; *) continue ;; esac
          for set in "Ingress$(family "$own")" "Egress$(family "$own")"; do
            nft "delete element $hold $set { $own }; add element $hold $set { $own timeout 1s }" 2>/dev/null
          done
        done
      }

      guard() {
        while :; do
          if ! table=$(nft "list table $hold" 2>/dev/null); then
            echo 'The nftables ruleset was flushed. Restarting the programs whose rules it had.'
            create_table || exit
            for unit in kube-router flanneld kube-proxy; do systemctl try-restart --no-block $unit; done
          elif ! is_hooked && systemctl is-active --quiet kube-router; then
            echo 'The rules of kube-router are gone. Restarting it.'
            systemctl try-restart --no-block kube-router
          fi
          case $table in
            *[0-9a-f]' expires'*)
              release $(echo "$table" | grep -oE '[0-9a-f.:]+ expires' | cut -d' ' -f1 | sort -u)
              sleep 0.2 ;;
            *) sleep 1 ;;
          esac
        done
      }

      prepare() {
        for directory in /opt/cni/bin /usr/lib/cni /usr/libexec/cni; do
          if [ $directory = /opt/cni/bin ] || grep -rqs "^[^#]*$directory" /etc/containerd/config.toml /etc/crio; then
            install -D -m 0755 "$0" $directory/.kube-router-ipam || exit
            mv $directory/.kube-router-ipam $directory/kube-router-ipam
          fi
        done
        create_table
      }

      await() {
        until is_synced; do kill -0 "$MAINPID" 2>/dev/null && sleep 0.2 || exit; done
      }

      case $1 in
        prepare | guard | await) "$1" ;;
        *) assign_addresses ;;
      esac

# Any controller that finds one of these objects missing or different applies it. The controller authenticates with its API
# server's front proxy certificate.
objects:
  # What the API server may do on kubelets (logs, exec, metrics).
  kubelet-client-role:
    apiVersion: rbac.authorization.k8s.io/v1
    kind: ClusterRole
    metadata: {name: "system:kube-apiserver-to-kubelet"}
    rules:
      - apiGroups: [""]
        resources: [nodes/proxy, nodes/stats, nodes/log, nodes/spec, nodes/metrics, nodes/configz, nodes/healthz, nodes/pods]
        verbs: ["*"]
  # Must name the user of apiserver-kubelet-client.
  kubelet-client-binding:
    apiVersion: rbac.authorization.k8s.io/v1
    kind: ClusterRoleBinding
    metadata: {name: "system:kube-apiserver"}
    roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "system:kube-apiserver-to-kubelet"}
    subjects:
      - {apiGroup: rbac.authorization.k8s.io, kind: User, name: kube-apiserver-kubelet-client}
  # Lets each kubelet renew its own client certificate.
  kubelet-certificate-binding:
    apiVersion: rbac.authorization.k8s.io/v1
    kind: ClusterRoleBinding
    metadata: {name: "kubernetes-controller:kubelet-certificates"}
    roleRef:
      apiGroup: rbac.authorization.k8s.io
      kind: ClusterRole
      name: "system:certificates.k8s.io:certificatesigningrequests:selfnodeclient"
    subjects: &nodes [{apiGroup: rbac.authorization.k8s.io, kind: Group, name: "system:nodes"}]
  # kube-proxy uses the credentials of the kubelet on the same node.
  kube-proxy-binding:
    apiVersion: rbac.authorization.k8s.io/v1
    kind: ClusterRoleBinding
    metadata: {name: "kubernetes-controller:kube-proxy"}
    roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "system:node-proxier"}
    subjects: *nodes
  # The rights of the operator's kubeconfig. The group is that of pki:certificates:admin.
  admins-binding:
    apiVersion: rbac.authorization.k8s.io/v1
    kind: ClusterRoleBinding
    metadata: {name: "kubernetes-controller:admins"}
    roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin}
    subjects:
      - {apiGroup: rbac.authorization.k8s.io, kind: Group, name: "kubernetes-controller:admins"}
