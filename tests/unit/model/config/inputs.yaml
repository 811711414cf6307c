# Pillars as operators type them, over that of three good controllers. Salt's loader reads `typed`. The result is one of:
#   same     the configuration of this other pillar
#   error    one error, with these words
#   note     a warning with these words, and with `same` if that is given
# What YAML makes null.
- {typed: "apiserver: {settings: {bind-address: {address}}}", error: ["settings:bind-address: ", 'Quote it: "{address}"']}
- {typed: "apiserver: {settings: {bind-address: {adress}}}", error: ["Quote it"]}
- {typed: "apiserver: {settings: {api-audiences: [{endpoint_host}]}}", error: ["Quote it"]}
- {typed: "unit: {Service: {User: {user}}}", error: ["unit:Service:User: ", 'Quote it: "{user}"']}
- {typed: "pki: {certificates: {apiserver: {sans: [{address}]}}}", error: ["sans: ", "Quote it"]}
- {typed: "apiserver: {settings: {a: '{live}/x'}, files: {x: {yaml: {host: {address}}}}}", note: ["yaml:host: ", "Quote it"]}
- {typed: "apiserver: {settings: {enable-admission-plugins: NodeRestriction,AlwaysPullImages}}", error: [":AlwaysPullImages: ", "a comma ends a value"]}
- {typed: "apiserver: {settings: {api-audiences: a,b}}", note: ["settings:b: has no value"]}
- {typed: "apiserver: {settings: {event-ttl:2h}}", error: ["event-ttl:…", "a colon and a space"]}
- {typed: "apiserver: {settings: {--event-ttl=2h}}", error: ["a colon and a space"]}
- {typed: "apiserver: {settings: {feature-gates: {A=true}}}", error: ["a colon and a space"]}
- {typed: "unit: {Service: {Nice:5}}", error: ["a colon and a space"]}
- {typed: "apiserver: {port:7443}", error: ["a colon and a space"]}
- {typed: "apiserver: {settings: {goaway-chanse: null}}", note: ["goaway-chanse: ", "(nearest: goaway-chance)"], same: "{}"}
- {typed: "apiserver: {settings: {--profiling: null}}", note: ["(nearest: profiling)"], same: "{}"}
- {typed: "apiserver: {settings: {enable-bootstrap-token-auth: }}", note: ["enable-bootstrap-token-auth: has no value"]}
- {typed: "apiserver: {files: {audit-polcy.yaml: null}}", note: ["(nearest: audit-policy.yaml)"]}
- {typed: "apiserver: {files: {tls.crt: {relaod: null}}}", note: ["(nearest: reload)"]}
- {typed: "scheduler: {unit: {Service: {ProtectHom: null}}}", note: ["(nearest: ProtectHome)"]}
- {typed: "objects: {admin-binding: null}", note: ["(nearest: admins-binding)"]}
- {typed: "pki: {certificates: {admins: null}}", note: ["(nearest: admin)"]}
- {typed: "apiserver: {files: {authentication.yaml: {yaml: {anonymous: }}}}", note: ["not limited to health checks"]}
- {typed: "apiserver: {files: {authentication.yaml: {yaml: {anonymous: {conditions: }}}}}", note: ["not limited to health checks"]}
- {typed: "apiserver: {settings: {authentication-config: null}}", note: ["not limited to health checks"]}
- {typed: "apiserver: {port: }", error: ["apiserver:port: has no value"]}
- {typed: "encryption: ", error: ["encryption: has no value"]}
- {typed: "unit: {Service: {Environment: [A=1, null]}}", error: ["Environment: expected a string"]}
# Another spelling passes a check, or means something else.
- {typed: 'apiserver: {directories: {/var/log/: "0750"}}', error: ["/var/log: it belongs to the whole system"]}
- {typed: 'apiserver: {directories: {/srv/x/../../etc: "0750"}}', error: ["/etc: it belongs to the whole system"]}
- {typed: 'scheduler: {directories: {//var/lib/etcd/.: "0750"}}', error: ["has another owner"], count: 2}
- {typed: "conf_dir: /etc/", error: ["/etc belongs to the whole system"]}
- {typed: 'apiserver: {settings: {api-audiences: "a, b"}}', same: "apiserver: {settings: {api-audiences: 'a,b'}}"}
- {typed: 'apiserver: {settings: {authorization-mode: "Node, RBAC"}}', same: "apiserver: {settings: {authorization-mode: 'Node,RBAC'}}"}
- {typed: 'apiserver: {settings: {service-account-issuer: "https://a.example,https://b.example"}}', error: ["Write a list"]}
- {typed: 'apiserver: {settings: {service-account-key-file: "/a.pub, /b.pub"}}', error: ["Write a list"]}
- typed: 'encryption: [{resources: ["secrets,widgets.example.com"], providers: [{identity: {}}]}]'
  same: "encryption: [{resources: [secrets, widgets.example.com], providers: [{identity: {}}]}]"
- {typed: 'controller_manager: {settings: {allocate-node-cidrs: "True", node-cidr-mask-size: "8"}}', error: ["smaller than a node's part"]}
- {typed: 'controller_manager: {settings: {leader-elect: "False"}}', error: ["would work on all controllers"]}
- {typed: 'apiserver: {settings: {anonymous-auth: "False"}}', error: ["{enabled: false, conditions: null}"]}
- {typed: 'apiserver: {settings: {external-hostname: "{endpoint-host}"}}', error: ["not a placeholder (nearest: endpoint_host)"]}
- {typed: 'apiserver: {settings: {bind-address: "{ Address }"}}', error: ["not a placeholder (nearest: address)"]}
- {typed: 'apiserver: {files: {x: {text: "{endpoint-host}"}}}', note: ["not a placeholder (nearest: endpoint_host)"]}
- {typed: "apiserver: {settings: {v: 1, --v: 2}}", error: ["has v twice"]}
# Text changes where it is written.
- {typed: "unit: {Service: {Nice: '5 \\'}}", error: ["Nice: ends with a backslash"]}
- {typed: "unit: {Service: {LimitNOFILE: {soft: 1, hard: 2}}}", error: ["LimitNOFILE: expected a string"]}
- {typed: "unit: {Service: {'Nice=5': 1}}", error: ["not the name of an option"]}
- {typed: 'apiserver: {directories: {/srv/audit logs: "0750"}}', error: ["contains ' ', which systemd would misread"]}
- {typed: 'apiserver: {files: {x.yaml: {yaml: "kind: Policy\n"}}}', error: ["x.yaml:yaml: is a text", "`text`"]}
- {typed: 'apiserver: {files: {x: {text: "echo ${user}"}}}', note: ["${user}", "docs/pillar.md"]}
- {typed: "apiserver: {files: {x: {yaml: {on: 1}}}}", error: ["reads a key here as True", "Quote it"]}
# Values that nothing checked.
- {typed: 'backups: {schedule: "0 */6 * * *"}', error: ["line of cron", '"*-*-* 0/6:0"']}
- {typed: "backups: {schedule: 22:30}", error: ["Quote it"]}
- {typed: 'backups: {schedule: "@daily"}', same: "backups: {schedule: daily}"}
- {typed: "cluster: {dns_ip: 10.96.0.10}", note: ["dns_ip: 10.96.0.10 is outside of service_cidr"]}
- {typed: "controller_manager: {settings: {cluster-cidr: 10.244.0.0/16}}", note: ["cluster-cidr: ", "cluster:pod_cidr"]}
- {typed: "controller_manager: {settings: {service-cluster-ip-range: 10.96.0.0/12}}", note: ["cluster:service_cidr"]}
- {typed: "endpoint: {host: 10.8.0.300}", error: ["'10.8.0.300' is not an IP address"]}
# Tracebacks.
- {typed: "pki: {certificates: {admin: {sans: [10.8.0.300]}}}", note: ["10.8.0.300 is not an IP address"]}
- typed: "objects: {ports: {apiVersion: v1, kind: ConfigMap, metadata: {name: p}, data: {9000: a, other: b}}}"
  same: "objects: {ports: {apiVersion: v1, kind: ConfigMap, metadata: {name: p}, data: {'9000': a, other: b}}}"
- {typed: "apiserver: {settings: {service-cluster-ip-range: 10.96.0.1/12}}", error: ["settings:service-cluster-ip-range: "]}
- {typed: "rollout: {replace: [{controller-2: 10.8.0.102}]}", error: ["rollout:replace: expected the ID of a minion"]}
- {typed: "objects: {a: 'salt://a.yaml'}", same: "objects: {a: {source: 'salt://a.yaml'}}"}
- {typed: "objects: {a: {source: 'https://example.com/a.yaml'}}", error: ["objects:a:source: ", "salt://k8s/cilium.yaml"]}
- {typed: "objects: {a: {source: 'salt://a.yaml', aply: once}}", error: ["objects:a:aply: no such key (nearest: apply)"]}
- {typed: "objects: {a: {source: 'salt://a.yaml', apply: true}}", error: ["objects:a:apply: ", "always or once"]}
- {typed: "objects: {a: {source: 'salt://a.yaml', pillar: b}}", error: ["objects:a: has source and pillar"]}
- {typed: "objects: {a: {apply: once}}", error: ["objects:a: expected exactly one of source, pillar"]}
- {typed: "objects: {cert_manager: 'salt://a.yaml'}", error: ["objects:cert_manager: ", "small letters, digits and -"]}
- {typed: "objects: {x: {apiVersion: v1, kind: [a], metadata: {name: p}}}", error: ["objects:x: expected an object"]}
- {typed: "binaries: {mirror: 'https://[mirror'}", error: ["is not the URL of a mirror"]}
# One meaning.
- {typed: "release: v1.37.2", same: "release: 1.37.2"}
- {typed: "etcd: {release: ' V3.7.3'}", same: "etcd: {release: 3.7.3}"}
- {typed: 'apiserver: {port: "6443"}', same: "{}"}
- {typed: 'etcd: {managed: "true"}', same: "{}"}
- {typed: 'rollout: {gate: {timeout_s: 2.5m, consecutive: 3.0}, rehearsal: {max_mib: 2.5Gi}, mode: Automatic}', same: "{}"}
- {typed: "pki: {days_valid: 365d, algorithm: EC}", same: "{}"}
- {typed: "apiserver: ", same: "{}"}
- {typed: "apiserver: {settings: , files: , unit: {Service: }}", same: "{}"}
- {typed: "{rollout: {ignore: }, cluster: {dns_ip: }, backups: {remotes: }}", same: "{}"}
- {typed: "{etcd: {data_dir: /var/lib/etcd/}, log_dir: //var/log/./kubernetes, binaries: {mirror: 'https://dl.k8s.io/'}}", same: "{}"}
- {typed: "controllers: {controller-2: 'FD00::A1'}", same: "controllers: {controller-2: 'fd00::a1'}"}
- {typed: "controllers: {controller-1: 10.8.0.101/24}", same: "{}"}
- {typed: "controllers: {controller-2: 10.8.0.0/24}", error: ["is a range"]}
- {typed: "controllers: [{controller-1: 10.8.0.101}, {controller-2: 10.8.0.102}, {controller-3: 10.8.0.103}]", same: "{}"}
- {typed: "scheduler: {settings: {--v: 2}}", same: "scheduler: {settings: {v: 2}}"}
- {typed: "apiserver: {settings: {audit_log_maxage: 2}}", same: "apiserver: {settings: {audit-log-maxage: 2}}"}
- {typed: "apiserver: {settings: {auditLogMaxage: 2}}", error: ["write audit-log-maxage"]}
- {typed: "apiserver: {settings: [{name: event-ttl, value: 2h}]}", same: &ttl "apiserver: {settings: {event-ttl: 2h}}"}
- {typed: "apiserver: {settings: [--event-ttl=2h]}", same: *ttl}
- {typed: "apiserver: {settings: [event-ttl=2h]}", same: *ttl}
- {typed: "apiserver: {settings: ['--event-ttl \"2h\"']}", same: *ttl}
- {typed: "apiserver: {settings: [{event-ttl: 2h}]}", same: *ttl}
- {typed: "apiserver: {settings: [--profiling]}", same: "apiserver: {settings: {profiling: 'true'}}"}
- {typed: "apiserver: {settings: []}", same: "{}"}
- typed: "apiserver: {settings: [{name: service-account-issuer, value: 'https://a'}, --service-account-issuer=https://b]}"
  same: "apiserver: {settings: {service-account-issuer: ['https://a', 'https://b']}}"
- {typed: "apiserver: {settings: [--v=1, --v=2]}", error: ["has v twice"]}
- {typed: "apiserver: {settings: [--enable-admission-plugins=NodeRestriction,AlwaysPullImages]}", error: ["'AlwaysPullImages' is no flag"]}
- {typed: "apiserver: {settings: [{name: v}]}", error: ["a dictionary of name and value"]}
- {typed: "apiserver: {extraArgs: {v: 2}}", error: ["(nearest: settings)"]}
- {typed: 'cluster: {pod_cidr: "10.200.0.0/16, fd02::/56"}', same: &dual "cluster: {pod_cidr: '10.200.0.0/16,fd02::/56'}"}
- {typed: 'cluster: {pod_cidr: [10.200.0.0/255.255.0.0, "fd02::/56"]}', same: *dual}
- {typed: "cluster: {domain: cluster.local.}", same: "{}"}
- {typed: "rollout: {ignore: skew}", same: "rollout: {ignore: [skew]}"}
- {typed: "rollout: {ignore: 'skew, etcd'}", same: "rollout: {ignore: [skew, etcd]}"}
- {typed: "apiserver:\n  settings:\n    runtime-config: >\n      api/all=true\n", same: "apiserver: {settings: {runtime-config: api/all=true}}"}
- {typed: 'endpoint: {host: "k8s-api.example.com:8443"}', same: &endpoint "endpoint: {host: k8s-api.example.com, port: 8443}"}
- {typed: 'endpoint: {host: "https://k8s-api.example.com:8443/", port: "8443"}', same: *endpoint}
- {typed: 'endpoint: {host: "[FD00::1]:8443"}', same: "endpoint: {host: 'fd00::1', port: 8443}"}
- {typed: 'endpoint: {host: "k8s.example.com:8443", port: 6443}', error: ["host has the port 8443, and port is 6443"]}
- {typed: 'endpoint: {host: "https://k8s.example.com/api"}', error: ["Write HOST:PORT"]}
- {typed: "etcd: {servers: '10.8.0.7:2379, https://10.8.0.8:2379'}", same: "etcd: {servers: ['https://10.8.0.7:2379', 'https://10.8.0.8:2379']}"}
- {typed: "encryption: {resources: secrets, providers: [{secretbox: {keys: encryption-key1}}, identity]}", same: "{}"}
- {typed: "pki: {certificates: {admin: {sans: 'DNS:a.example, IP:10.8.0.9', usage: clientAuth}}}", same: "pki: {certificates: {admin: {sans: [a.example, 10.8.0.9]}}}"}
- {typed: "apiserver: {files: {audit-policy.yaml: {text: a}}}", same: "apiserver: {files: {audit-policy.yaml: {text: a, yaml: null}}}"}
- {typed: "release: 1.37", error: ["three numbers, such as 1.37.2"]}
- {typed: "release: '1.37'", error: ["three numbers, such as 1.37.2"]}
# What a writer cannot express.
- {typed: "objects: {mine: {apiVersion: v1, kind: ClusterRoleBinding, metadata: {name: 'system:kube-apiserver'}}}", error: ["objects:mine: has the same kind"]}
- {typed: "backups: {remotes: {a: {type: s3, secret_access_key: 'a%(type)s'}}}", error: ["which rclone would replace"]}
- {typed: 'unit: {Service: {Nice: "5\rUser=root"}}', error: ["cannot have a line break"]}
- {typed: "scheduler: {settings: [{}]}", same: "{}"}
- {typed: "scheduler: {settings: {v: .inf}}", error: ["no usable number"]}
# More of each kind.
- {typed: "apiserver: {settings: {authorization-mode: ''}}", error: ["lets everybody do everything"]}
- {typed: "apiserver: {settings: {authorization-mode: {Node, RBAC}}}", error: ["the flag would be empty"]}
- {typed: "apiserver: {settings: {bind-address: {0.0.0.0}}}", error: ["the flag would be empty"]}
- {typed: "apiserver: {settings: {runtime-config: {api/all=true}}}", error: ["a colon and a space"]}
- {typed: "controllers: {controller-4:10.8.0.104}", error: ["a colon and a space"]}
- {typed: "encryption: ''", error: ["expected a list"]}
- {typed: "encryption: {resources: 'secrets widgets.example.com', providers: identity}", error: ["no such resource"]}
- {typed: "encryption: {resources: [secrets.v1], providers: identity}", error: ["(nearest: secrets)"]}
- {typed: "apiserver: {files: {authentication.yaml: {text: '# anonymous:'}}}", note: ["not limited to health checks"]}
- {typed: "unit: {Service: {Environment: [{name: GOGC, value: '50'}]}}", same: "unit: {Service: {Environment: [{GOGC: '50'}]}}"}
- {typed: "unit: {Service: {Environment: [NO_PROXY=localhost,.svc]}}", note: ["a word without ="]}
- {typed: "unit: {Service: {Environment: 'HTTPS_PROXY=http://u:p%40s@proxy'}}", note: ["Write %%"]}
- {typed: "{unit: {Service: {Environment: {B: 2}}}, etcd: {unit: {Service: {Environment: {A: 1}}}}}", note: ["lacks B"]}
- {typed: "unit: {Nice: 5}", error: ["belongs below its section"]}
- {typed: "apiserver:\n  settings: |\n    --event-ttl = 2h \\\n    --v=2\n", same: "apiserver: {settings: {event-ttl: 2h, v: '2'}}"}
- {typed: "apiserver: {settings: [--profiling, --profiling=true]}", same: "apiserver: {settings: {profiling: 'true'}}"}
- {typed: "apiserver: {settings: {feature-gates: [{A: true}, {B: false}]}}", same: "apiserver: {settings: {feature-gates: {A: true, B: false}}}"}
- {typed: "apiserver: {settings: {extraArgs: {v: 2}}}", error: ["directly below `settings`"]}
- {typed: "apiserver: {settings: {emulated-version: 1.40}}", error: ["Quote it"]}
- {typed: "apiserver: {settings: {audit-policy-file: '${live}/audit-policy.yaml'}}", note: ["${live}"]}
- {typed: "apiserver: {settings: {bind-address: }}", note: ["listens on all addresses"]}
- {typed: "etcd: {settings: [{name: quota-backend-bytes}]}", error: ["a dictionary of name and value"]}
- {typed: "etcd: {settings: {ETCD_QUOTA_BACKEND_BYTES: 1}}", error: ["write quota-backend-bytes"]}
- {typed: "etcd: {settings: {quota-backend-bytes: 8.0e+9}}", same: "etcd: {settings: {quota-backend-bytes: 8000000000}}"}
- {typed: "worker: {files: {kubelet.yaml: {clusterDNS: [{dns_ip}]}}}", note: ["clusterDNS: ", "Quote it"]}
- {typed: "pki: {certificates: {apiserver: {sans: }}}", note: ["sans: is empty"]}
- {typed: "pki: {days_valid: 8760h, algorithm: ECDSA}", same: "{}"}
- {typed: "rollout: {gate: {timeout_s: 2m30s}}", same: "{}"}
- {typed: "cluster: {service_cidr: '10.32.0.0/16,10.33.0.0/16'}", error: ["several ranges of one IP family"]}
- {typed: "endpoint: k8s-api.example.com:8443", same: *endpoint}
- {typed: "endpoint: {host: 'https://k8s.example.com'}", same: "endpoint: {host: k8s.example.com, port: 443}"}
- {typed: "controllers: {controller-2: [10.8.0.102]}", same: "{}"}
- {typed: "controllers: [{name: a, address: 10.8.0.1}]", error: ["controllers: expected a dictionary"]}
# Backups that would not work.
- {typed: 'backups: {schedule: "02:00,14:00"}', error: ["backups:schedule: ", '"02,14:00"']}
- {typed: 'backups: {schedule: "02:00,14"}', note: ["backups:schedule: runs several times in the hour 02"]}
- typed: "backups: {command: 'true', schedule: false}"
  note: ["command: has no effect"]
- typed: "backups: {remotes: {a: {type: s3}}}"
  note: ["nothing is uploaded", "a:PATH"]
- typed: "backups: {recipients: age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8}"
  error: ["cut off or mistyped"]
- typed: "backups: {recipients: age1q3lz7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p}"
  error: ["cut off or mistyped"]
- typed: "backups: {recipients: ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIIuB+64zLxY46PSA9q1NTG3uEZSSJH4/Bab6vvlu}"
  error: ["cut off or mistyped"]
- typed: "backups: {recipients: AGE-SECRET-KEY-1QQQQ}"
  error: ["is a private key", "age-keygen -y"]
- typed: >-
    backups: {recipients: "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p,
    age1tsynd0p36yuxnuwpxqp9qgyred9adp7aj66p6h84fu7hk2zutp6sufc8n9"}
  same: >-
    backups: {recipients: [age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p,
    age1tsynd0p36yuxnuwpxqp9qgyred9adp7aj66p6h84fu7hk2zutp6sufc8n9]}
- typed: >-
    backups: {recipients: "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIIuB+64zLxY46PSA9q1NTG3uEZSSJH4/Bab6vvlu9TzS a,b
    age1tsynd0p36yuxnuwpxqp9qgyred9adp7aj66p6h84fu7hk2zutp6sufc8n9"}
  same: >-
    backups: {recipients: ["ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIIuB+64zLxY46PSA9q1NTG3uEZSSJH4/Bab6vvlu9TzS a,b",
    age1tsynd0p36yuxnuwpxqp9qgyred9adp7aj66p6h84fu7hk2zutp6sufc8n9]}
# The content of files.
- typed: "apiserver: {files: {audit-policy.yaml: {yaml: {apiVersion: audit.k8s.io/v1, kind: Policy, rules: []}}}}"
  note: ["also gets omitStages, omitManagedFields"]
- typed: "scheduler: {config: {apiVersion: kubescheduler.config.k8s.io/v1, kind: KubeSchedulerConfiguration, clientConnection: {}}}"
  note: ["clientConnection:kubeconfig, enableProfiling, leaderElection"]
- typed: "apiserver: {unit: {Service: {Environment: {SSL_CERT_FILE: '{live}/own.pem'}}}}"
  note: ["apiserver:unit: names own.pem"]
- typed: "apiserver: {files: {a: {text: '-----BEGIN PRIVATE KEY-----'}}}"
  note: ["contains a private key"]
- typed: "scheduler: {config: {parallelism: '8', leaderElection: {leaderElect: 'true'}, clientConnection: {qps: '1.5'}}}"
  same: "scheduler: {config: {parallelism: 8, clientConnection: {qps: 1.5}}}"
# Names of certificates.
- typed: "pki: {certificates: {apiserver: {sans: [k8s.example.com]}}}"
  note: ["lacks {address}, {service_ip}, kubernetes.default.svc", "extra_sans"]
- typed: "pki: {certificates: {etcd-peer: {sans: [10.8.0.101]}}}"
  note: ["etcd-peer:sans: ", "lacks {address}"]
- typed: "pki: {authorities: {kubernetes: {managed: false}}, certificates: {apiserver: {extra_sans: a}}}"
  note: ["has no effect"]
- typed: "apiserver: {certSANs: [k8s.example.com]}"
  error: ["pki:certificates:apiserver:extra_sans"]
# Keys with two names.
- {typed: "rollout: {lock: {ttl_s: 20}, turn: {settle_s: 2}}", same: "rollout: {turn: {ttl_s: 20, settle_s: 2}}"}
- {typed: "rollout: {lock: {timeout_s: 5m}, turn: {timeout_s: 300}}", same: "rollout: {turn: {timeout_s: 300}}"}
- {typed: "rollout: {lock: null, turn: {ttl_s: 20}}", same: "rollout: {turn: {ttl_s: 20}}"}
- {typed: "rollout: {bootstrap: 'yes', found: true}", same: "rollout: {found: true}", note: ["rollout: bootstrap: for one run"]}
- {typed: "rollout: {bootstrap: true, found: false}", error: ["rollout:bootstrap: its earlier name found sets it to another value"]}
- {typed: "rollout: {lock: {ttl_s: 1, key: a, settle_s: 1}, turn: {ttl_s: 2, key: b}}", error: ["rollout:lock: ", "turn sets ttl_s, key to"]}
- {typed: "rollout: {lock: {ttl_s: 0}, turn: {ttl_s: 2}}", error: ["rollout:lock:ttl_s: 0, expected"]}
- {typed: "rollout: {lock: {ttl_s: 2}, turn: 5}", error: ["rollout:turn: expected a dictionary"]}
- {typed: "rollout: {lokc: {ttl_s: 2}}", error: ["(nearest: lock)"]}
- {typed: "rollout: {ignore: [lokc]}", error: ["(nearest: lock)"]}
