# What a controller is judged by: the CIS Kubernetes Benchmark 1.12 by id, and systemd's own judgement of the units.
#
# cis: every automated check of the sections 1 (control plane), 2 (etcd) and 3 (control plane configuration; it has none)
# that concerns a machine without a kubelet, and those manual ones that can be read off flags. Kinds of check:
#   mode, owner: of `paths` (a path may have *); the mode may be more restrictive
#   flags of `component`, as the process has them: absent, present, or is, has, lacks, at_least a value;
#     `or: absent` where Kubernetes' own default is right
#   nowhere: no file of the node holds a client certificate of this organization
# deviation: the reason why the check does not hold; it is in docs/cis.md, too. The test fails when it does hold.
# fixed: kube-bench looks at a path of kubeadm's that cannot be configured, and says FAIL although the check holds.
cis:
  - {id: 1.1.1, about: mode of the API server's specification, paths: [/etc/systemd/system/kube-apiserver.service], mode: "600"}
  - {id: 1.1.2, about: owner of it, paths: [/etc/systemd/system/kube-apiserver.service], owner: "root:root"}
  - {id: 1.1.3, about: mode of the controller manager's specification, paths: [/etc/systemd/system/kube-controller-manager.service], mode: "600"}
  - {id: 1.1.4, about: owner of it, paths: [/etc/systemd/system/kube-controller-manager.service], owner: "root:root"}
  - {id: 1.1.5, about: mode of the scheduler's specification, paths: [/etc/systemd/system/kube-scheduler.service], mode: "600"}
  - {id: 1.1.6, about: owner of it, paths: [/etc/systemd/system/kube-scheduler.service], owner: "root:root"}
  - {id: 1.1.7, about: mode of etcd's specification, paths: [/etc/systemd/system/etcd.service], mode: "600"}
  - {id: 1.1.8, about: owner of it, paths: [/etc/systemd/system/etcd.service], owner: "root:root"}
  - {id: 1.1.11, about: mode of etcd's data, paths: [/var/lib/etcd], mode: "700"}
  - {id: 1.1.12, about: owner of etcd's data, paths: [/var/lib/etcd], owner: "etcd:etcd"}
  - id: 1.1.13
    about: mode of the administrator's kubeconfig
    nowhere: system:masters
    fixed: The formula stores no admin credentials on controllers. kube-bench looks for `/etc/kubernetes/admin.conf`
  - id: 1.1.14
    about: owner of the administrator's kubeconfig
    nowhere: system:masters
    fixed: As 1.1.13. The admin kubeconfig is on the master, owned by the salt-master's user with mode 0600
  - id: 1.1.15
    about: mode of the scheduler's kubeconfig
    paths: [/var/lib/kube-scheduler/live/kubeconfig]
    mode: "600"
    deviation: &group The component runs as its own non-root user and reads the file through its group. The file is owned by root with mode 0640, so the component cannot modify it
  - {id: 1.1.16, about: owner of the scheduler's kubeconfig, paths: [/var/lib/kube-scheduler/live/kubeconfig], owner: "root:root", deviation: *group}
  - {id: 1.1.17, about: mode of the controller manager's kubeconfig, paths: [/var/lib/kube-controller-manager/live/kubeconfig], mode: "600", deviation: *group}
  - {id: 1.1.18, about: owner of the controller manager's kubeconfig, paths: [/var/lib/kube-controller-manager/live/kubeconfig], owner: "root:root", deviation: *group}
  - id: 1.1.19
    about: owner of certificates and keys
    paths: ["/var/lib/kube*/generations", "/var/lib/kube*/generations/*", "/var/lib/kube*/generations/*/*"]
    owner: root:root
    deviation: Root owns all of them, but the group is the component's (see 1.1.15). kube-bench checks `/etc/kubernetes/pki`, which does not exist
  - {id: 1.1.20, about: mode of certificates, manual: true, paths: ["/var/lib/kube*/generations/*/*.crt"], mode: "644"}
  - {id: 1.1.21, about: mode of keys, manual: true, paths: ["/var/lib/kube*/generations/*/*.key"], mode: "600", deviation: *group}

  - id: 1.2.1
    about: no anonymous requests
    manual: true
    component: kube-apiserver
    flags: {anonymous-auth: {is: "false"}}
    deviation: Load balancers and health gates probe `/livez`, `/readyz` and `/healthz` without credentials. `authentication.yaml` limits anonymous requests to these paths, and `--anonymous-auth` cannot be combined with that configuration
  - {id: 1.2.2, about: no static tokens, component: kube-apiserver, flags: {token-auth-file: absent}}
  - id: 1.2.3
    about: DenyServiceExternalIPs
    manual: true
    component: kube-apiserver
    flags: {enable-admission-plugins: {has: DenyServiceExternalIPs}}
    deviation: &choice This admission plugin changes what cluster users can or must do, so the choice is yours. Enable it in `apiserver:settings:enable-admission-plugins`
  - {id: 1.2.4, about: certificate for kubelets, component: kube-apiserver, flags: {kubelet-client-certificate: present, kubelet-client-key: present}}
  - {id: 1.2.5, about: CA of kubelets, component: kube-apiserver, flags: {kubelet-certificate-authority: present}}
  - {id: 1.2.6, about: not AlwaysAllow, component: kube-apiserver, flags: {authorization-mode: {lacks: AlwaysAllow}}}
  - {id: 1.2.7, about: Node authorization, component: kube-apiserver, flags: {authorization-mode: {has: Node}}}
  - {id: 1.2.8, about: RBAC, component: kube-apiserver, flags: {authorization-mode: {has: RBAC}}}
  - {id: 1.2.9, about: EventRateLimit, manual: true, component: kube-apiserver, flags: {enable-admission-plugins: {has: EventRateLimit}}, deviation: *choice}
  - {id: 1.2.10, about: not AlwaysAdmit, component: kube-apiserver, flags: {enable-admission-plugins: {lacks: AlwaysAdmit, or: absent}}}
  - {id: 1.2.11, about: AlwaysPullImages, manual: true, component: kube-apiserver, flags: {enable-admission-plugins: {has: AlwaysPullImages}}, deviation: *choice}
  - {id: 1.2.12, about: ServiceAccount admission, component: kube-apiserver, flags: {disable-admission-plugins: {lacks: ServiceAccount, or: absent}}}
  - {id: 1.2.13, about: NamespaceLifecycle admission, component: kube-apiserver, flags: {disable-admission-plugins: {lacks: NamespaceLifecycle, or: absent}}}
  - {id: 1.2.14, about: NodeRestriction admission, component: kube-apiserver, flags: {enable-admission-plugins: {has: NodeRestriction}}}
  - {id: 1.2.15, about: no profiling, component: kube-apiserver, flags: {profiling: {is: "false"}}}
  - {id: 1.2.16, about: audit log, component: kube-apiserver, flags: {audit-log-path: present}}
  - {id: 1.2.17, about: days that it is kept, component: kube-apiserver, flags: {audit-log-maxage: {at_least: 30}}}
  - {id: 1.2.18, about: files that are kept, component: kube-apiserver, flags: {audit-log-maxbackup: {at_least: 10}}}
  - {id: 1.2.19, about: size of a file, component: kube-apiserver, flags: {audit-log-maxsize: {at_least: 100}}}
  - {id: 1.2.21, about: tokens of deleted accounts are refused, component: kube-apiserver, flags: {service-account-lookup: {is: "true", or: absent}}}
  - {id: 1.2.22, about: key of service accounts, component: kube-apiserver, flags: {service-account-key-file: present}}
  - {id: 1.2.23, about: certificate for etcd, component: kube-apiserver, flags: {etcd-certfile: present, etcd-keyfile: present}}
  - {id: 1.2.24, about: serving certificate, component: kube-apiserver, flags: {tls-cert-file: present, tls-private-key-file: present}}
  - {id: 1.2.25, about: CA of clients, component: kube-apiserver, flags: {client-ca-file: present}}
  - {id: 1.2.26, about: CA of etcd, component: kube-apiserver, flags: {etcd-cafile: present}}
  - {id: 1.2.27, about: encryption at rest, manual: true, component: kube-apiserver, flags: {encryption-provider-config: present}}
  - id: 1.2.29
    about: strong ciphers
    manual: true
    component: kube-apiserver
    flags:
      tls-cipher-suites:
        within: [TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,
                 TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256, TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
                 TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384, TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256]
  - {id: 1.2.30, about: bound tokens live no longer than asked for, component: kube-apiserver, flags: {service-account-extend-token-expiration: {is: "false"}}}

  - {id: 1.3.1, about: dead pods are removed, manual: true, component: kube-controller-manager, flags: {terminated-pod-gc-threshold: present}}
  - {id: 1.3.2, about: no profiling, component: kube-controller-manager, flags: {profiling: {is: "false"}}}
  - {id: 1.3.3, about: a service account for each controller, component: kube-controller-manager, flags: {use-service-account-credentials: {is: "true"}}}
  - {id: 1.3.4, about: key of service accounts, component: kube-controller-manager, flags: {service-account-private-key-file: present}}
  - {id: 1.3.5, about: CA that pods get, component: kube-controller-manager, flags: {root-ca-file: present}}
  - {id: 1.3.6, about: kubelets renew their certificates, component: kube-controller-manager, flags: {feature-gates: {lacks: RotateKubeletServerCertificate=false, or: absent}}}
  - id: 1.3.7
    about: bound to 127.0.0.1
    component: kube-controller-manager
    flags: {bind-address: {is: 127.0.0.1, or: absent}}
    deviation: &bound The component listens on the controller's address so that monitoring can reach it, as the pillar's `interface` specifies. Without a certificate or token, it serves only health endpoints (`/healthz`, and also `/livez` and `/readyz` on the scheduler). To pass the check, set `settings:bind-address` to 127.0.0.1
  - {id: 1.4.1, about: no profiling, component: kube-scheduler, flags: {profiling: {is: "false"}}}
  - {id: 1.4.2, about: bound to 127.0.0.1, component: kube-scheduler, flags: {bind-address: {is: 127.0.0.1, or: absent}}, deviation: *bound}

  - {id: "2.1", about: serving certificate, component: etcd, flags: {cert-file: present, key-file: present}}
  - {id: "2.2", about: clients need a certificate, component: etcd, flags: {client-cert-auth: {is: "true"}}}
  - {id: "2.3", about: no certificate made by itself, component: etcd, flags: {auto-tls: {is: "false", or: absent}}}
  - {id: "2.4", about: certificate between members, component: etcd, flags: {peer-cert-file: present, peer-key-file: present}}
  - {id: "2.5", about: members need a certificate, component: etcd, flags: {peer-client-cert-auth: {is: "true"}}}
  - {id: "2.6", about: no member's certificate made by itself, component: etcd, flags: {peer-auto-tls: {is: "false", or: absent}}}
  - {id: "2.7", about: a CA of its own, manual: true, component: etcd, flags: {trusted-ca-file: present}}
  - {id: 3.2.1, about: audit policy, manual: true, component: kube-apiserver, flags: {audit-policy-file: present}}

# What `systemd-analyze security` still counts against the units, and why it stays.
systemd:
  PrivateNetwork=: The component serves requests over the network
  RestrictAddressFamilies=~AF_(INET|INET6): The component serves requests over the network
  RestrictAddressFamilies=~AF_UNIX: systemd notifications and the journal use Unix sockets
  IPAddressDeny=: "Only you know which clients to allow. Set `IPAddressDeny: any` and `IPAddressAllow` in `unit:Service`"
  PrivateUsers=: In a user namespace, root's files would appear to belong to `nobody`, and the group that reads the keys would be unmapped
  DeviceAllow=: "`PrivateDevices` still allows `/dev/null`, `/dev/random` and similar devices, which every program needs"
  SystemCallFilter=~@privileged: "Only `chown` is allowed. The API server and etcd call it when they rotate log files"
  ProcSubset=: Without `/proc/sys`, Go limits each listen queue to 128 connections
  RootDirectory=/RootImage=: The components run binaries installed on the node. `ProtectSystem=strict` makes everything but their own paths read-only
