# Pillars as they are typed below `kubernetes_controller`, each with a part of its one note or error.
# Unless a case has `workers`, it gets the worker w1, which is in the pool `p` if the case has one.
silent:
  - 'apiserver: {files: {audit-policy.yaml: {yaml: {rules: [{level: None, users: [a], verbs: [get]}, {level: Metadata}]}}}}'
  - 'apiserver: {files: {audit-policy.yaml: {yaml: {metadata: {name: a}, rules: [{level: None, resources: [{resources: [pods/log]}]}, {level: Metadata}]}}}}'
  - 'apiserver: {settings: {audit-policy-file: "{live}/a.yaml"}, files: {a.yaml: {pillar: "site:a"}}}'
  - 'apiserver: {settings: {admission-control-config-file: "{live}/a.yaml"}, files: {a.yaml: {pillar: "site:a"}, b.yaml: {yaml: {a: b}}}}'
  - 'apiserver: {pod_security: none, settings: {admission-control-config-file: "{live}/a.yaml", enable-admission-plugins: [NodeRestriction, PodNodeSelector]}, files: {a.yaml: {yaml: {apiVersion: apiserver.config.k8s.io/v1, kind: AdmissionConfiguration, plugins: [{name: PodNodeSelector, path: b.yaml}]}}, b.yaml: {yaml: {podNodeSelectorPluginConfig: {a: b}}}}}'
  - 'apiserver: {unit: {Service: {Environment: {NO_PROXY: "localhost,{pod_cidr},.svc"}}}}'
  - 'objects: {a: {apiVersion: v1, kind: Service, metadata: {name: a}, spec: {clusterIP: None}, data: "/{id} ${domain}"}}'
  - 'worker: {files: {kubelet.yaml: {memoryManagerPolicy: None, maxPods: 254}}, proxy: "http://squid:3128"}'
  - 'worker: {files: {kubelet.yaml: {evictionHard: {memory.available: 200Mi}, mergeDefaultEvictionSettings: true}}}'
  - 'worker: {files: {kubelet.yaml: {evictionHard: {memory.available: 200Mi}, mergeDefaultEvictionSettings: false}}}'
  - 'worker: {files: {kubelet.yaml: {evictionHard: {memory.available: 1Gi, nodefs.available: 9%, nodefs.inodesFree: 5%, imagefs.available: 9%}}}}'
  - '{worker: {files: {kubelet.yaml: {maxPods: 500}}}, controller_manager: {settings: {node-cidr-mask-size: 23}}}'
  - '{worker: {files: {kubelet.yaml: {maxPods: 500}}}, controller_manager: {settings: {allocate-node-cidrs: false}}}'
  - 'worker: {registries: {a.io: "https://n.example/repository/hub", b.io: "h.example/v2/hub", c.io: "j.example/artifactory/api/docker/hub", d.io: "o.example/hub/v2"}}'
  - 'worker: {registries: {docker.io: {mirrors: ["http://[fd00::5]:5000"], fallback: false}}}'
  - 'worker: {registries: {docker.io: "http://[fd00::5]:5000"}, runtime: {release: 2.3.9}}'
  - 'worker: {registries: {docker.io: {mirrors: [m.example], fallback: true, username: a, password: {pillar: b}}}}'
  - 'worker: {registries: {docker.io: {mirrors: [m.example], username: a, password: {pillar: b}}, m.example: {username: image puller, password: {pillar: c}}}}'
  - 'worker: {registries: {"*": {mirrors: [m.example], fallback: false}, docker.io: {mirrors: [n.example], fallback: true}, "o:5000": "http://o:5000"}}'
  - '{worker: {registries: {docker.io: {mirrors: [m.example], fallback: false}}}, pools: {p: {registries: {docker.io: {mirrors: []}}}}}'
  - '{worker: {registries: {docker.io: m.example}}, pools: {p: {registries: {"*": {mirrors: [m.example], fallback: false}, docker.io: null}}}}'
  - 'worker: {proxy: {url: p, no_proxy: "localhost 10.8.0.0/24; *.example.com,a.example:5000 fd00::/8 [fd00::5]:80 fd00::6"}}'
  - 'worker: {proxy: {url: p, no_proxy: [10.8.0.0/24, .internal]}, registries: {docker.io: ["http://10.8.0.5:5000", m.internal, m.example]}}'
  - '{worker: {proxy: {url: "p:1", username: a, password: {pillar: b}}}, pools: {p: {proxy: "p:2"}, q: {proxy: false}, r: {proxy: none}}}'
  - '{worker: {proxy: {url: p, username: a, password: {pillar: b}}}, pools: {p: {proxy: {url: q, username: null, password: null}}}}'
  - '{worker: {proxy: {url: p, username: a, password: {pillar: b}}}, pools: {p: {proxy: {url: q, password: {pillar: b}}}}}'
  - '{worker: {on_controllers: true}, pools: {controllers: {taints: ["a:NoExecute"]}}}'
  - '{worker: {on_controllers: true}, workers: {c1: 10.8.0.101}}'
  - '{worker: {on_controllers: true}, workers: {c1: {address: 10.8.0.101, node_name: a, taints: []}}}'
  - 'pools: {p: {labels: [a=b, {c: d}]}}'
  - 'apiserver: {files: {audit-policy.yaml: {yaml: {rules: [{level: Request, resources: [{group: apps}, {group: rbac.authorization.k8s.io, resources: [roles, "*/status"]}]}, {level: Metadata}]}}}}'
  - '{worker: {registries: {"*": {mirrors: [m.example], fallback: false}, docker.io: {mirrors: []}}}, pools: {p: {registries: {"*": {mirrors: [n.example]}}}}}'
  - 'apiserver: {unit: {Service: {Environment: {HTTPS_PROXY: "http://u:1@squid:3128", ORIGINS: "https://.*[.]example[.]com"}}}}'
  - 'flannel: {managed: true, flags: {public-ip: "{address}"}}'
notes:
  'apiserver: {files: {audit-policy.yaml: {yaml: {rules: [{level: None, resources: [{group: apps/v1}]}, {level: Metadata}]}}}}': "API group apps/v1. Write its full name"
  'apiserver: {files: {audit-policy.yaml: {yaml: {rules: [{level: None, resources: [{group: rbac}]}, {level: Metadata}]}}}}': "API group rbac. Write its full name"
  'apiserver: {files: {audit-policy.yaml: {yaml: {rules: [{level: None, resources: [{group: apps, resources: [Deployment]}]}, {level: Metadata}]}}}}': "apps has no resource Deployment"
  'apiserver: {files: {audit-policy.yaml: {yaml: {rules: [{level: None, resources: [{group: "", resources: []}]}, {level: Metadata}]}}}}': "hides the whole API group"
  'apiserver: {files: {audit-policy.yaml: {yaml: {rules: [{level: None, namespaces: ["prod-*"]}, {level: Metadata}]}}}}': "rules:namespaces: takes no wildcard"
  'apiserver: {files: {audit-policy.yaml: {yaml: {rules: [{level: None, verbs: [read]}, {level: Metadata}]}}}}': "no request has the verb"
  'apiserver: {files: {audit-policy.yaml: {yaml: {rules: [{level: None, resources: [{resources: [secrets]}]}]}}}}': "so nothing is audited"
  'apiserver: {files: {audit-policy.yaml: {text: "apiVersion: audit.k8s.io/v1\nkind: Policy\nrules: [{level: None, users: [a]}]\n---\nrules: [{level: Metadata}]"}}}': "only the first YAML document"
  'worker: {sandbox_image: "r.example/pause:None"}': "has the word None"
  'worker: {registries: {"docker.io:443": m.example}}': "images name Docker Hub without a port"
  '{worker: {registries: {docker.io: {mirrors: [m.example], fallback: true}}}, pools: {p: {registries: {"*": {mirrors: [n.example], fallback: false}, docker.io: {mirrors: [n.example]}}}}}': "nodes still fall back to docker.io itself"
  '{worker: {registries: {docker.io: {mirrors: [m.example], fallback: false}}}, pools: {p: {registries: {"*": {mirrors: [n.example], fallback: false}}}}}': "nodes still pull from https://m.example"
  # Files of the control plane
  'apiserver: {files: {audit-policy.yaml: {yaml: {rules: [{level: None, user: [a]}, {level: Metadata}]}}}}': "yaml:rules:user: kube-apiserver has no such field, and ignores it (nearest: users)"
  'apiserver: {files: {audit-policy.yaml: {yaml: {rules: [{level: None, resources: [{resource: [pods]}]}]}}}}': "rules:resources:resource: kube-apiserver has no such"
  'apiserver: {files: {audit-policy.yaml: {text: "{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: None, Verbs: [get]}]}"}}}': "text:rules:Verbs:"
  'apiserver: {files: {audit-policy.yaml: {yaml: {rules: [{level: None, users: []}, {level: Metadata}]}}}}': "the later rules have no effect"
  'apiserver: {files: {audit-policy.yaml: {yaml: {rules: [{level: None, users: [], verbs: [get]}]}}}}': "users: is empty in rule 1"
  'apiserver: {files: {audit-policy.yaml: {yaml: {rules: [{level: Metadata, verbs: ["*"]}]}}}}': "no request has the verb '*'"
  'apiserver: {files: {audit-policy.yaml: {yaml: {rules: [{level: Metadata, resources: [{resources: [Secret]}]}]}}}}': "(nearest: secrets)"
  'apiserver: {files: {audit-policy.yaml: {yaml: {rules: [{level: Metadata, resources: [{group: core}]}]}}}}': "no request has the API group core"
  'apiserver: {files: {audit.yaml: {yaml: {apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: Metadata}]}}}}': "audit.yaml: has no effect, as kube-apiserver reads audit-policy.yaml instead"
  'apiserver: {files: {audit.yaml: {yaml: {rules: [{level: Metadata}]}}}}': "audit.yaml: has no effect"
  'apiserver: {files: {a: {text: "{apiVersion: apiserver.config.k8s.io/v1, kind: AdmissionConfiguration}"}}}': "admission-control-config-file"
  'apiserver: {files: {webhook.kubeconfig: {pillar: "site:a"}}}': "no flag and no other file names it"
  'scheduler: {files: {a.yaml: {yaml: {apiVersion: audit.k8s.io/v1, kind: Policy}}}}': "only kube-apiserver reads such a file"
  'apiserver: {settings: {audit-webhook-config-file: "{live}/a"}, files: {a: {yaml: {apiVersion: v1, kind: Config, users: [{user: {tokenfile: a}}]}}}}': "(nearest: tokenFile)"
  'apiserver: {pod_security: none, settings: {admission-control-config-file: "{live}/a"}, files: {a: {yaml: {apiVersion: apiserver.config.k8s.io/v1, kind: AdmissionConfiguration, plugins: [{name: PodSecurty, path: /a}]}}}}': "(nearest: PodSecurity)"
  'apiserver: {pod_security: none, settings: {admission-control-config-file: "{live}/a"}, files: {a: {yaml: {apiVersion: apiserver.config.k8s.io/v1, kind: AdmissionConfiguration, plugins: [{name: EventRateLimit, path: /a}]}}}}': "EventRateLimit is not enabled"
  'apiserver: {pod_security: none, settings: {admission-control-config-file: "{live}/a", enable-admission-plugins: [NodeRestriction, ImagePolicyWebhook]}, files: {a: {yaml: {apiVersion: apiserver.config.k8s.io/v1, kind: AdmissionConfiguration, plugins: [{name: ImagePolicyWebhook, configuration: {imagePolicy: {allowedTTL: 5}}}]}}}}': "configuration:imagePolicy:allowedTTL"
  'apiserver: {settings: {admission-control-config-file: "{live}/a"}, files: {a: {yaml: {apiVersion: apiserver.config.k8s.io/v1, kind: AdmissionConfiguration, plugins: [{name: ResourceQuota, path: /a}]}}}}': "has no entry PodSecurity"
  'apiserver: {settings: {audit-log-path: null}, files: {audit-policy.yaml: {yaml: {rules: [{level: Metadata}]}}}}': "neither audit-log-path"
  'apiserver: {pod_security: none, settings: {admission-control-config-file: "{live}/a"}, files: {a: {yaml: {apiVersion: apiserver.config.k8s.io/v1, kind: AdmissionConfiguration, plugins: [{name: ResourceQuota, path: /a}, {name: ResourceQuota, path: /b}]}}}}': "has ResourceQuota twice"
  'apiserver: {pod_security: none, settings: {admission-control-config-file: "{live}/a"}, files: {a: {yaml: {apiVersion: apiserver.config.k8s.io/v1, kind: AdmissionConfiguration, plugins: [{name: ResourceQuota, path: /a, configuration: {a: b}}]}}}}': "path: is ignored for ResourceQuota"
  'apiserver: {files: {authentication.yaml: {yaml: {jwt: [{issuer: {certificateAuthority: "-----BEGIN CERTIFICATE----- AAAA -----END CERTIFICATE-----"}}]}}}}': "would miss a certificate"
  'apiserver: {files: {limits.yaml: {text: "a: b"}}}': "limits.yaml: has no effect"
  'apiserver: {unit: {Service: {Environment: {GOGC: off}}}}': "GOGC: YAML reads off"
  # Files of nodes
  'worker: {files: {client-ca.crt: a}}': "the formula writes this file"
  'worker: {files: {kube-proxy.yaml: {hostnameOverride: w1}}}': "must be the name of each Node"
  'worker: {files: {a.yaml: {apiVersion: kubelet.config.k8s.io/v1, kind: CredentialProviderConfig}}}': "where nothing reads it"
  'worker: {files: {bootstrap.kubeconfig: {current_context: a}}}': "(nearest: current-context)"
  'worker: {files: {kubelet.yaml: {evictionHard: {memory.available: 200Mi}}}}': "imagefs.available. Add `mergeDefaultEvictionSettings: true`"
  'pools: {p: {flags: {eviction-hard: "nodefs.available<5%"}}}': "pools:p:flags:eviction-hard: turns off the default thresholds of memory.available"
  'worker: {files: {kubelet.yaml: {enforceNodeAllocatable: [kube-reserved]}}}': "Add `pods`"
  'worker: {files: {kubelet.yaml: {maxPods: 500}}}': "maxPods: is 500, but a node's range (/24) has 254 addresses"
  'pools: {p: {flags: {max-pods: 500}}}': "pools:p:flags:max-pods: is 500"
  'controller_manager: {settings: {node-cidr-mask-size: 26}}': "is 110, but a node's range (/26) has 62"
  '{cluster: {pod_cidr: 10.200.0.0/24}, worker: {on_controllers: true}}': "for only 1 of the 2 nodes"
  # Registries
  '{worker: {registries: {docker.io: m.example}}, pools: {p: {registries: {"*": {mirrors: [m.example], fallback: false}}}}}': "pools:p:registries:*:fallback: \"*\" does not apply"
  '{worker: {registries: {quay.io: {mirrors: []}}}, pools: {p: {registries: {"*": {mirrors: [m.example], fallback: false}}}}}': "still fall back to quay.io"
  '{worker: {registries: {"*": {mirrors: [m.example], fallback: false}}}, pools: {p: {registries: {quay.io: n.example}}}}': "pools:p:registries:quay.io:"
  'worker: {registries: {docker.io: "http://[fd00::5]:5000"}}': "containerd 1 cannot read the IPv6 address"
  'worker: {registries: {docker.io: "https://harbor.example.com/dockerhub/"}}': "write https://harbor.example.com/v2/dockerhub"
  'worker: {registries: {"*": [m.example, "https://docker.io"]}}': "serves no images"
  'worker: {registries: {docker.io: {mirrors: [m.example], ca: /a.pem}, m.example: {username: a, password: {pillar: b}}}}': "its `ca` is not used for its mirrors"
  'worker: {registries: {docker.io: {mirrors: [m.example, n.example], skip_verify: true}, m.example: {ca: /a.pem}}}': "an entry n.example"
  'worker: {registries: {docker.io: {mirrors: [m.example], username: a, password: {pillar: b}}, m.example: {ca: /a.pem}}}': "If it is for docker.io itself"
  '{worker: {registries: {m.example: {skip_verify: true}}}, pools: {p: {registries: {m.example: {ca: /a.pem}}}}}': "pools:p:registries:m.example:ca: has no effect"
  '{worker: {registries: {m.example: {username: a, password: {pillar: b}}}}, pools: {p: {registries: {m.example: {username: c}}}}}': "the password of another user"
  # The proxy
  'worker: {proxy: {url: p, no_proxy: ["10.*", "https://r.example/a"]}}': "matches 10.*, https://r.example/a,"
  'worker: {proxy: {url: p, no_proxy: ["*example.com", "[fd00::5]", 10.8.0.0/255.255.0.0]}}': "matches *example.com, [fd00::5], 10.8.0.0/255.255.0.0,"
  'worker: {proxy: {url: p, no_proxy: [None]}}': "no host matches None"
  'worker: {proxy: p, registries: {docker.io: "http://10.8.0.5:5000"}}': "would ask the proxy for 10.8.0.5"
  'worker: {proxy: {url: p, no_proxy: ["m.internal:80"]}, registries: {m.internal: {ca: /a.pem}}}': "add that to `no_proxy`"
  'worker: {proxy: p, sandbox_image: "10.8.0.5:5000/pause:3.10"}': "would ask the proxy for 10.8.0.5"
  'apiserver: {unit: {Service: {Environment: {NO_PROXY: "localhost,192.168.*"}}}}': "matches 192.168.*,"
  'unit: {Service: {Environment: ["no_proxy=10.8."]}}': "matches 10.8.,"
  '{worker: {proxy: {url: p, username: a, password: {pillar: b}}}, pools: {p: {proxy: "http://other.example:8080"}}}': "pools:p:proxy:url: this pool inherits the password"
  '{worker: {proxy: {url: p, username: a, password: {pillar: b}}}, pools: {p: {proxy: {url: q, username: c}}}}': "sends it to http://q"
  # Taints and labels
  '{worker: {on_controllers: true}, pools: {controllers: {taints: []}}}': "controllers:taints: only adds taints"
  'workers: {c1: {address: 10.8.0.101, pool: controllers, taints: []}}': "without that pool"
  '{pools: {p: {taints: ["a:NoExecute"]}}, workers: {w1: {address: 10.8.0.201, pool: p, taints: []}}}': "a:NoExecute stays"
  'workers: {c1: {address: 10.8.0.101, labels: {node-role.kubernetes.io/control-plane: null}}}': "still sets this one"
  'pools: {controllers: {labels: {a: b}}}': "worker:on_controllers"
  '{worker: {on_controllers: true}, pools: {controllers: {}}, workers: {c1: 10.8.0.101}}': "without `pool: controllers`"
  '{worker: {on_controllers: true}, workers: {c1: {address: 10.8.0.101, node_name: a}}}': "this controller has no taint"
  # Texts that were meant to become something else
  'endpoint: {host: None}': "endpoint:host: has the word None"
  'cluster: {name: None}': "cluster:name: has the word None"
  'pools: {p: {labels: {zone: None}}}': "labels:zone: has the word None"
  'apiserver: {settings: {external-hostname: None}}': "has the word None"
  'worker: {files: {a.env: "URL={api_server}"}}': "{api_server} is not filled in here"
  'worker: {registries: {m.example: {ca: "/etc/ssl/{id}.pem"}}}': "{id} is not filled in here"
  'objects: {a: {apiVersion: v1, kind: Service, metadata: {name: a}, spec: {clusterIP: "{dns_ip}"}}}': "{dns_ip} is not filled in here"
  'worker: {containerd: {metrics: {address: "{Address}:1338"}}}': "{Address} is not a placeholder"
errors:
  'worker: {registries: {docker.io: "https//cache.example.com"}}': "lacks the colon of its scheme"
  'worker: {registries: {docker.io: "https/cache.example.com"}}': "has https as its host"
  'worker: {registries: {docker.io: [None]}}': "Jinja prints None"
  'worker: {registries: {docker.io: "cache..example.com"}}': "stray dot"
  'worker: {registries: {"10.8.0.300:5000": {skip_verify: true}}}': "ends like an IP address"
  'worker: {registries: {"https://harbor.example.com": {skip_verify: true}}}': "has a scheme"
  'worker: {registries: {my_harbor.example.com: {skip_verify: true}}}': "hyphens between its dots"
  'worker: {registries: {harbor.example.com/a: {skip_verify: true}}}': "has a path"
  'worker: {registries: {"*.example.com": m.example}}': "matches no patterns"
  'worker: {registries: {m.example: {ca: /etc/ssl/certs/}}}': "is a directory"
  'worker: {registries: {m.example: {ca: /etc/ssl/certs}}}': "is a directory"
  'worker: {proxy: "http://10.8.0.300:3128"}': "ends like an IP address"
  'worker: {proxy: "http://None:3128"}': "Jinja prints None"
  'worker: {proxy: "http://wpad.example.com/proxy.pac"}': "auto-configuration file"
  'worker: {proxy: true}': "expected a URL"
  'worker: {proxy: {url: p, no_proxy: false}}': "To have none, write null"
  'worker: {sandbox_image: "10.8.0.300:5000/pause:3.10"}': "ends like an IP address"
  'worker: {server: "https://None:6443"}': "Jinja prints None"
  'admin: {server: "https://https://k8s.example"}': "has https as its host"
  'binaries: {mirror: "https://10.8.0.300/k8s"}': "ends like an IP address"
  'backups: {command: false}': "To have none, write null"
  'pools: {p: {registries: false}}': "To have none, write null"
  'pools: {p: {labels: [node-role.kubernetes.io/worker, a=b]}}': "the entry 'node-role.kubernetes.io/worker' has no ="
  '{worker: {sandbox_image: "a:1"}, pools: {p: {containerd: "version = 2"}}}': "pools:p:sandbox_image: cannot be merged"
  'worker: {flags: {hostname-override: a}}': "needs `pool: controllers` to keep its taint"
  'worker: {labels: {a: b}}': "needs `pool: controllers` to keep its taint"
