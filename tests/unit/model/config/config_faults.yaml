# A pillar laid over that of three good controllers, and what the one sentence has to say. The sentence starts with
# `kubernetes_controller:` and the path `at`. `seen_by`: node or master, where the other cannot see it.
- {at: "apiserver:setings", pillar: {apiserver: {setings: {}}}, says: ["no such key", "(nearest: settings)"]}
- {at: "nonsense", pillar: {nonsense: 1}, says: ["no such key", "admin, apiserver, "]}
- {at: "rollout:gate:timeout", pillar: {rollout: {gate: {timeout: 1}}}, says: ["no such key", "(nearest: timeout_s)"]}
- {at: "pki:authorities:kubernets", pillar: {pki: {authorities: {kubernets: {}}}}, says: ["no such key", "(nearest: kubernetes)"]}
- {at: "apiserver", pillar: {apiserver: yes please}, says: ["expected a dictionary, found 'yes please'"]}
- {at: "unit:Service", pillar: {unit: {Service: x}}, says: ["expected a dictionary, found 'x'"]}
- {at: "release", pillar: {release: 1.37}, says: ["1.37 is not a release, expected three numbers, such as 1.37.2"]}
- {at: "interface", pillar: {interface: null}, says: ["has no value"]}
- {at: "apiserver:port", pillar: {apiserver: {port: true}}, says: ["expected a whole number, found True"]}
- {at: "rollout:gate:interval_s", pillar: {rollout: {gate: {interval_s: fast}}}, says: ["expected a number of seconds, found 'fast'"]}
- {at: "rollout:turn:neighbours_timeout_s", pillar: {rollout: {turn: {neighbours_timeout_s: -1}}}, says: ["-1, expected 0 or more seconds"]}
- {at: "rollout:turn:neighbours_timeout_s", pillar: {rollout: {turn: {neighbours_timeout_s: soon}}}, says: ["expected a number"]}
- {at: "rollout:gate:consecutive", pillar: {rollout: {gate: {consecutive: 0}}}, says: ["0, expected 1 or more answers"]}
- {at: "etcd:release", pillar: {etcd: {release: "3.7"}}, says: ["'3.7' is not a release"]}
- {at: "cluster:pod_cidr", pillar: {cluster: {pod_cidr: 10.200.0.0}}, says: ["10.200.0.0 is one address, expected something like"]}
- {at: "cluster:pod_cidr", pillar: {cluster: {pod_cidr: 10.200.1.0/16}}, says: ["has host bits set", "10.32.0.0/16"]}
- {at: "cluster:service_cidr", pillar: {cluster: {service_cidr: many}}, says: ["'many' is not a range"]}
- {at: "cluster:dns_ip", pillar: {cluster: {dns_ip: coredns}}, says: ["is not an IP address"]}
- {at: "cluster:dns_ip", pillar: {cluster: {dns_ip: 169.254.20.10}, coredns: {managed: true}}, says: ["cannot have 169.254.20.10", "clusterDNS"]}
- {at: "objects:dns", pillar: {coredns: {managed: true}, objects: {dns: {apiVersion: v1, kind: Service, metadata: {name: kube-dns, namespace: kube-system}}}}, says: ["maintains this Service"]}
- {at: "coredns:replicas", pillar: {coredns: {replicas: 0}}, says: ["0, expected 1 to 1000 pods"]}
- {at: "coredns:image", pillar: {coredns: {image: coredns}}, says: ["is not an image with a tag or digest"]}
- {at: "coredns:forwarders", pillar: {coredns: {forwarders: [dns.example.com]}}, says: ["is not an IP address, with or without a port"]}
- {at: "coredns:forwarders", pillar: {coredns: {forwarders: ["10.0.0.1:70000"]}}, says: ["is not an IP address"]}
- {at: "coredns:forwarders", pillar: {coredns: {forwarders: [127.0.0.53]}}, says: ["is the pod of CoreDNS itself"]}
- {at: "coredns:forwarders", pillar: {coredns: {managed: true, forwarders: ["10.32.0.10:53"]}}, says: ["is CoreDNS itself"]}
- {at: "coredns:zones:a b", pillar: {coredns: {zones: {a b: 10.0.0.1}}}, says: ["not a DNS name"]}
- {at: "coredns:zones:corp", pillar: {coredns: {managed: true, zones: {corp: []}}}, says: ["is empty"]}
- {at: "coredns:zones:corp", pillar: {coredns: {managed: true, zones: {corp: {text: whoami, forwarders: 10.0.0.1}}}}, says: ["Remove either"]}
- {at: "coredns:zones:corp:text", pillar: {coredns: {zones: {corp: {text: "whoami\n}\nother {"}}}}, says: ["braces that do not match"]}
- {at: "coredns:zones:corp:hosts:db", pillar: {coredns: {managed: true, zones: {corp: {hosts: {db: 10.0.0.1}}}}}, says: ["ends in corp"]}
- {at: "coredns:zones:svc.cluster.local", pillar: {coredns: {managed: true, zones: {svc.cluster.local: 10.0.0.1}}}, says: ["would hide"]}
- {at: "apiserver:port", pillar: {apiserver: {port: 0}}, says: ["0 is not a port"]}
- {at: "scheduler:port", pillar: {scheduler: {port: 65536}}, says: ["65536 is not a port"]}
- {at: "endpoint:port", pillar: {endpoint: {port: -1}}, says: ["-1 is not a port"]}
- {at: "etcd:client_port", pillar: {etcd: {client_port: 0}}, says: ["0 is not a port"]}
- {at: "etcd:peer_port", pillar: {etcd: {peer_port: 70000}}, says: ["70000 is not a port"]}
- {at: "conf_dir", pillar: {conf_dir: var/lib/kubernetes}, says: ["'var/lib/kubernetes' is not an absolute path"]}
- {at: "scheduler:conf_dir", pillar: {scheduler: {conf_dir: scheduler}}, says: ["'scheduler' is not an absolute path"]}
- {at: "etcd:data_dir", pillar: {etcd: {data_dir: data}}, says: ["'data' is not an absolute path"]}
- {at: "rollout:record_dir", pillar: {rollout: {record_dir: log}}, says: ["'log' is not an absolute path"]}
- {at: "pki:directory", pillar: {pki: {directory: pki}}, says: ["'pki' is not an absolute path"]}
- at: ""
  pillar: {scheduler: {conf_dir: /var/lib/kube-controller-manager}}
  says: ["controller_manager and scheduler have the same conf_dir /var/lib/kube-controller-manager", "each needs its own"]
- {at: "controllers", pillar: {controllers: {controller-1: null, controller-2: null, controller-3: null}}, says: ["empty", "minion-id: address"]}
- {at: "controllers:controller-2", pillar: {controllers: {controller-2: ten}}, says: ["'ten' is not an IP address"]}
- {at: "controllers:controller-2", pillar: {controllers: {controller-2: 5}}, says: ["5 is not an IP address"]}
- {at: "controllers:controller-2", pillar: {controllers: {controller-2: [10.8.0.102, 10.8.0.9]}}, says: ["['10.8.0.102', '10.8.0.9'] is not an IP address"]}
- {at: "controllers:../../authorities", pillar: {controllers: {../../authorities: 10.8.0.104}}, says: ["not the id of a minion"]}
- {at: "controllers:controller-3", pillar: {controllers: {controller-3: 10.8.0.102}}, says: ["10.8.0.102 belongs to controller-2 already"]}
- {at: "controllers:controller-3", pillar: {controllers: {controller-3: 127.0.0.1}}, says: ["127.0.0.1 is not reachable from other machines"]}
- {at: "controllers:controller-3", pillar: {controllers: {controller-3: "::"}}, says: [":: is not reachable"]}
- {at: "controllers:controller-3", pillar: {controllers: {controller-3: "fe80::3"}}, says: ["fe80::3 is a link-local address"]}
- {at: "controllers:controller-3", pillar: {controllers: {controller-3: 169.254.0.3}}, says: ["169.254.0.3 is a link-local address"]}
# The default ranges are of IPv4.
- at: "cluster:service_cidr"
  pillar: {controllers: {controller-1: "fd00::1", controller-2: "fd00::2", controller-3: "fd00::3"}}
  says: ["10.32.0.0/16 comes first", "the other IP family (fd00::1)", "such as fd01::/112, alone or before", "kubernetes_controller:cluster:pod_cidr"]
- {at: "cluster:service_cidr", pillar: {cluster: {service_cidr: "fd01::/112,10.32.0.0/16"}}, says: ["such as 10.32.0.0/16"]}
- {at: "cluster:service_cidr", pillar: {cluster: {service_cidr: "10.32.0.0/16,fd01::/112", pod_cidr: "10.200.0.0/16,fd02::/48"}}, ok: true}
- {at: "rollout:replace", pillar: {rollout: {replace: [controler-2]}}, says: ["controler-2 is not a controller (nearest: controller-2)"]}
- {at: "endpoint:address", pillar: {endpoint: {managed: true, address: 127.0.0.1}}, says: ["127.0.0.1 is not reachable"]}
- {at: "backups:directory", pillar: {backups: {directory: /srv}}, says: ["/srv belongs to the whole system"]}
- {at: "backups:sets", pillar: {backups: {sets: /}}, says: ["/ belongs to the whole system"]}
- {at: "pki:pillar", pillar: {pki: {pillar: kubernetes_controller}}, says: ["kubernetes_controller holds your settings"]}
- at: "encryption"
  pillar: {encryption: [{resources: [secrets], providers: [{secretbox: {keys: [service-account.key]}}]}]}
  says: ["service-account.key is the name of another key"]
- at: "encryption:resources"
  pillar: {encryption: [{resources: [secret, deployments.apps, "*."], providers: [{identity: {}}]}]}
  says: ["no such resource as 'secret' (nearest: secrets)"]
- {at: "interface", pillar: {interface: eth0}, seen_by: node, says: ["controller-1 has no interface 'eth0' (it has lo, tap0)"]}
- at: "controllers:controller-1"
  pillar: {interface: lo}
  seen_by: node
  says: ["10.8.0.101 is not an address of interface lo (it has 127.0.0.1)", "kubernetes_controller:interface"]
- {at: "controllers", pillar: {controllers: {controller-1: null}}, seen_by: node, says: ["minion controller-1 is not in it (it has controller-2, controller-3)"]}
- {at: "etcd:servers", pillar: {etcd: {managed: false}}, says: ["empty", "kubernetes_controller:etcd:managed to true"]}
- {at: "etcd:servers", pillar: {etcd: {servers: ["http://10.8.0.101:2379"]}}, says: ["'http://10.8.0.101:2379' is not an https URL"]}
- {at: "etcd:servers", pillar: {etcd: {servers: [5]}}, says: ["5 is not an https URL"]}
- {at: "etcd:servers", pillar: {etcd: {servers: ["https://10.8.0.101:99999"]}}, says: ["'https://10.8.0.101:99999' is not a URL (Port out of range"]}
- {at: "etcd:servers", pillar: {etcd: {servers: ["https://[10.8.0.101:2379"]}}, says: ["is not a URL (Invalid IPv6 URL)"]}
- {at: "etcd:servers", pillar: {etcd: {servers: ["https://"]}}, says: ["is not a usable URL (no host)"]}
- {at: "etcd:settings:listen-metrics-urls", pillar: {etcd: {settings: {listen-metrics-urls: "http://127.0.0.1:23x"}}}, says: ["is not a URL (Port could not be cast"]}
- {at: "etcd:settings:listen-metrics-urls", pillar: {etcd: {settings: {listen-metrics-urls: "http://127.0.0.1:0"}}}, says: ["(port 0)"]}
- {at: "etcd:settings:listen-client-urls", pillar: {etcd: {settings: {listen-client-urls: ["https://{address}:2379", "https://[::1:2379"]}}}, says: ["'https://[::1:2379' is not a URL (Invalid IPv6 URL)"]}
- {at: "etcd:settings:initial-advertise-peer-urls", pillar: {etcd: {settings: {initial-advertise-peer-urls: "https://{address}:99999"}}}, says: ["Port out of range"]}
- {at: "etcd:settings:peer-cert-file", pillar: {etcd: {settings: {peer-cert-file: null, peer-auto-tls: true}}}, says: ["is empty, and the formula needs it to ask the members of etcd. Remove the key"]}
- {at: "etcd:settings:name", pillar: {etcd: {settings: {name: ""}}}, says: ["is empty, and the formula needs it"]}
- {at: "pki:certificates:admin:autority", pillar: {pki: {certificates: {admin: {autority: x}}}}, says: ["(nearest: authority)"]}
- {at: "pki:authorities:signer:key_on_nodes", pillar: {pki: {authorities: {signer: {managed: false, key_on_nodes: false}}}}, says: ["false, but you bring this CA", "only with a key that it made"]}
- {at: "pki:certificates:mine:authority", pillar: {pki: {certificates: {mine: {usage: [clientAuth], common_name: x}}}}, says: ["expected one of kubernetes, signer, etcd, front-proxy"]}
- {at: "pki:certificates:mine", pillar: {pki: {certificates: {mine: x}}}, says: ["expected a dictionary of authority, usage", "found 'x'"]}
- {at: "pki:certificates:mine:usage", pillar: {pki: {certificates: {mine: {authority: etcd, common_name: x, usage: [server]}}}}, says: ["serverAuth"]}
- {at: "apiserver:pairs:tls.crt:usage", pillar: {apiserver: {pairs: {tls.crt: {usage: server}}}}, says: ["serverAuth"]}
- {at: "apiserver:files:../x", pillar: {apiserver: {files: {../x: {text: a}}}}, says: ["not a file name that a generation can have"]}
- {at: "apiserver:files:start", pillar: {apiserver: {files: {start: {text: a}}}}, says: ["not a file name that a generation can have"]}
- {at: "apiserver:files:x", pillar: {apiserver: {files: {x: {text: a, yaml: {}}}}}, says: ["has yaml and text, expected exactly one of pki, yaml, text"]}
- {at: "apiserver:files:x", pillar: {apiserver: {files: {x: {}}}}, says: ["expected exactly one of pki"]}
- {at: "apiserver:files:x", pillar: {apiserver: {files: {x: content}}}, says: ["expected a dictionary of pki, yaml"]}
- {at: "apiserver:files:x:owner", pillar: {apiserver: {files: {x: {text: a, owner: me}}}}, says: ["no such key (known: "]}
- at: "scheduler:settings:kubeconfig"
  pillar: {scheduler: {settings: {kubeconfig: "{live}/kubecfg"}}}
  says: ["/var/lib/kube-scheduler/live/kubecfg is not a file of the generation", "add kubernetes_controller:scheduler:files:kubecfg"]
# What a key of its own says, and everything else uses. Listening of etcd is its operator's.
- at: "apiserver:settings:secure-port"
  pillar: {apiserver: {settings: {secure-port: 7443}}}
  says: ["is not 6443, which everything else uses", "Set kubernetes_controller:apiserver:port instead"]
- at: "controller_manager:settings:secure-port"
  pillar: {controller_manager: {settings: {secure-port: 0}}}
  says: ["is not 10257", "Set kubernetes_controller:controller_manager:port instead"]
- at: "apiserver:settings:service-cluster-ip-range"
  pillar: {apiserver: {settings: {service-cluster-ip-range: 10.96.0.0/16}}}
  says: ["is not 10.32.0.0/16", "Set kubernetes_controller:cluster:service_cidr instead"]
- {at: "apiserver:settings:secure-port", pillar: {apiserver: {port: 7443, settings: {secure-port: 7443}}}, ok: true}
- at: "apiserver:settings:service-cluster-ip-range"
  pillar: {cluster: {service_cidr: "10.96.0.0/16,fd01::/112"}, apiserver: {settings: {service-cluster-ip-range: [10.96.0.0/16, "fd01::/112"]}}}
  ok: true
- {at: "etcd:settings:listen-client-urls", pillar: {etcd: {settings: {listen-client-urls: "https://{address}:1,https://{address}:2"}}}, ok: true}
- {at: "scheduler:settings:v", pillar: {scheduler: {settings: {v: [[1]]}}}, says: ["expected a string, number, boolean, list or dictionary of those"]}
- {at: "scheduler:settings:v", pillar: {scheduler: {settings: {v: {a: {b: 1}}}}}, says: ["expected a string, number"]}
- {at: "scheduler:settings:v", pillar: {scheduler: {settings: {v: "1\n2"}}}, says: ["a flag cannot have a line break"]}
- {at: "apiserver:settings:tls-sni-cert-key", pillar: {apiserver: {settings: {tls-sni-cert-key: []}}}, says: ["is empty", "set it to null"]}
- {at: "apiserver:settings:tls-sni-cert-key", pillar: {apiserver: {settings: {tls-sni-cert-key: [a, [b, c]]}}}, says: ["expected a string, number"]}
- {at: "apiserver:settings:oidc-required-claim", pillar: {apiserver: {settings: {oidc-required-claim: {a: [b]}}}}, says: ["expected a string, number"]}
- {at: "apiserver:settings:service-account-issuer", pillar: {apiserver: {settings: {service-account-issuer: [a, "b\nc"]}}}, says: ["a line break"]}
- at: "apiserver:settings:service-account-key-file"
  pillar: {apiserver: {settings: {service-account-key-file: ["{live}/service-account.pub", "{live}/old.pub"]}}}
  says: ["live/old.pub is not a file of the generation"]
- {at: "encryption", pillar: {encryption: [secrets]}, says: ["secrets"]}
- {at: "encryption:providers", pillar: {encryption: [{resources: [secrets], providers: [secretbox]}]}, says: ["secretbox"]}
- {at: "encryption", pillar: {encryption: [{providers: [{secretbox: {}}]}]}, says: ["found a dictionary of providers."]}
- at: "encryption:providers"  # the keys themselves, which are not to be told
  pillar: {encryption: [{resources: [secrets], providers: [{secretbox: {keys: [{name: key1, secret: c2VjcmV0}]}}]}]}
  says: ["where NAME is that of a file of certificate material, found a dictionary of secretbox."]
- {at: "objects:mine", pillar: {objects: {mine: {kind: Namespace}}}, says: ["metadata"]}
- {at: "unit:Sevice", pillar: {unit: {Sevice: {Nice: 5}}}, says: ["no such key", "(nearest: Service)"]}
# Rows of tables and what is in them.
- {at: "apiserver:files:ca.crt", pillar: {apiserver: {files: {ca.crt: 5}}}, says: ["expected a dictionary of pki, yaml"]}
- {at: "apiserver:files:x:pki", pillar: {apiserver: {files: {x: {pki: [5]}}}}, says: ["expected the name of certificate material, found 5"]}
- {at: "apiserver:files:x:text", pillar: {apiserver: {files: {x: {text: 5}}}}, says: ["expected a string, found 5. Quote it"]}
- {at: "apiserver:files:x:encryption", pillar: {apiserver: {files: {x: {encryption: "no"}}}}, says: ["expected true, found 'no'"]}
- at: "apiserver:files:x:mode"
  pillar: {apiserver: {files: {x: {text: a, mode: 416}}}}
  says: ['expected an octal mode in quotes, such as "0640", found 416. Quote it']
- {at: "apiserver:files:x:mode", pillar: {apiserver: {files: {x: {text: a, mode: "0888"}}}}, says: ["found '0888'"]}
- {at: "apiserver:directories:/x", pillar: {apiserver: {directories: {/x: 488}}}, says: ["octal mode in quotes", "found 488"]}
- {at: "apiserver:directories:x", pillar: {apiserver: {directories: {x: "0750"}}}, says: ["not an absolute path"]}
- at: "apiserver:directories:{log_dri}/x"
  pillar: {apiserver: {directories: {"{log_dri}/x": "0750"}}}
  says: ["{log_dri} is not a placeholder (nearest: log_dir)"]
- at: "apiserver:directories:{id}/x"
  pillar: {apiserver: {directories: {"{id}/x": "0750"}}}
  says: ["means controller-1/x, which is not an absolute path"]
- {at: "apiserver:directories:{log-dir}/x", pillar: {apiserver: {directories: {"{log-dir}/x": "0750"}}}, says: ["{log-dir} is not a placeholder (nearest: log_dir)"]}
- {at: "apiserver:directories:/srv/{id}", pillar: {apiserver: {directories: {"/srv/{id}": "0750"}}}, ok: true}
- {at: "apiserver:directories:/var/log", pillar: {apiserver: {directories: {/var/log: "0755"}}}, says: ["it belongs to the whole system", "directory for it alone"]}
- at: "etcd:directories:/var/lib/kubernetes-etcd"
  pillar: {etcd: {data_dir: /var/lib/kubernetes-etcd}}
  says: ["/var/lib/kubernetes-etcd has another owner, and etcd would own everything in it"]
- at: "etcd:directories:/var/lib/kubernetes-etcd/live"
  pillar: {etcd: {data_dir: /var/lib/kubernetes-etcd/live}}
  says: ["/var/lib/kubernetes-etcd/live has another owner"]
- {at: "etcd:directories", pillar: {etcd: {data_dir: /var/lib/kubernetes-etcd/data}}, ok: true}
- at: "scheduler:directories:/opt"
  pillar: {scheduler: {directories: {/opt: "0755"}}}
  says: ["/opt/kubernetes has another owner"]
- at: "scheduler:directories:{log_dir}/kube-apiserver"
  pillar: {scheduler: {user: kube-apiserver, group: kube-apiserver, directories: {"{log_dir}/kube-apiserver": "0750"}}}
  ok: true
- {at: "apiserver:files:x:config", pillar: {apiserver: {files: {x: {config: true}}}}, says: ["only the scheduler has"]}
- {at: "apiserver:files:x:kubeconfig", pillar: {apiserver: {files: {x: {kubeconfig: abc}}}}, says: ["expected a dictionary of server, user", "found 'abc'"]}
- at: "apiserver:files:x:kubeconfig:authority"
  pillar: {apiserver: {files: {x: {kubeconfig: {server: a, user: b, certificate: c.crt, key: c.key}}}}}
  says: ["missing, expected a list"]
- at: "scheduler:files:kubeconfig:kubeconfig:sever"
  pillar: {scheduler: {files: {kubeconfig: {kubeconfig: {sever: "https://x"}}}}}
  says: ["no such key (nearest: server)"]
- at: "apiserver:files:x:text"  # what may be a key is not told
  pillar: {apiserver: {files: {x: {text: ["AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA="]}}}}
  says: ["found [a text of 44 characters]"]
- {at: "apiserver:pairs:tls.crt", pillar: {apiserver: {pairs: {tls.crt: x}}}, says: ["expected a dictionary of key, authority"]}
- {at: "apiserver:pairs:tls.crt:autority", pillar: {apiserver: {pairs: {tls.crt: {autority: ca.crt}}}}, says: ["(nearest: authority)"]}
- {at: "pki:certificates:apiserver:for", pillar: {pki: {certificates: {apiserver: {for: me}}}}, says: ["'me', expected master"]}
- {at: "pki:certificates:apiserver:days_valid", pillar: {pki: {certificates: {apiserver: {days_valid: 0}}}}, says: ["0, expected 1 to 36500 days"]}
- {at: "pki:certificates:mine:common_name", pillar: {pki: {certificates: {mine: {authority: etcd, usage: [clientAuth]}}}}, says: ["missing"]}
- {at: "pki:authorities:etcd:days_valid", pillar: {pki: {authorities: {etcd: {days_valid: -1}}}}, says: ["-1, expected 1 to 36500 days"]}
- {at: "pki:days_valid", pillar: {pki: {days_valid: 1000000}}, says: ["1000000, expected 1 to 36500 days"]}
- {at: "pki:files:admin.crt", pillar: {pki: {files: {admin.crt: ../x}}}, says: ["expected the name of a file, found '../x'"]}
- {at: "pki:algorithm", pillar: {pki: {algorithm: md5}}, says: ["'md5', expected ec or rsa"]}
- {at: "binaries:algorithm", pillar: {binaries: {algorithm: md5}}, says: ["'md5', expected sha256 or sha512"]}
- {at: "binaries:names", pillar: {binaries: {names: [{}]}}, says: ["expected the name of a file, found an empty dictionary"]}
- {at: "binaries:checksums:kubectl", pillar: {binaries: {checksums: {kubectl: {sha256: aa}}}}, says: ["each architecture (amd64, arm64,", "found a dictionary of sha256"]}
- {at: "binaries:checksums:kubectl", pillar: {binaries: {checksums: {kubectl: {}}}}, says: ["expected a checksum", "found an empty dictionary"]}
- {at: "binaries:checksums:kubectl", pillar: {binaries: {checksums: {kubectl: {amd64: 12}}}}, says: ["expected a checksum"]}
- {at: "binaries:checksums:kubectl", pillar: {binaries: {checksums: {kubectl: {amd64: aa, arm64: bb}}}}, ok: true}
- {at: "binaries:checksums:kubectl", pillar: {binaries: {checksums: {kubectl: {arm64: bb}}}}, seen_by: node, says: ["has no checksum for amd64, which controller-1 needs. Add it"]}
# Where releases come from.
- at: "binaries:mirror"  # a password would stand in the names of states
  pillar: {binaries: {mirror: "https://robot:S3cretPw@mirror.example:8443/k8s"}}
  says: ["contains a login, which would appear in logs", ".netrc", "`machine mirror.example login USER password PASSWORD`"]
- {at: "binaries:mirror", pillar: {binaries: {mirror: "https://robot:S3cretPw@[fd00::9]:8443"}}, says: ["`machine fd00::9 login USER"]}
- {at: "etcd:mirror", pillar: {etcd: {mirror: "http://token@mirror.example"}}, says: ["contains a login"]}
- {at: "binaries:mirror", pillar: {binaries: {mirror: mirror.example/k8s}}, says: ["'mirror.example/k8s' is not the URL of a mirror"]}
- {at: "binaries:mirror", pillar: {binaries: {mirror: "ftp://mirror.example"}}, says: ["is not the URL of a mirror", "salt://PATH on the master"]}
- {at: "binaries:mirror", pillar: {binaries: {mirror: "salt://kubernetes"}}, ok: true}
- {at: "binaries:ca", pillar: {binaries: {ca: company.pem}}, says: ["'company.pem' is not an absolute path"]}
- {at: "etcd:checksums:etcd-v3.7.3-linux-amd64.tar.gz", pillar: {etcd: {checksums: {etcd-v3.7.3-linux-amd64.tar.gz: 12}}}, says: ["expected a string, found 12. Quote it"]}
- {at: "encryption:providers", pillar: {encryption: [{resources: [secrets], providers: [{secretbox: 5}]}]}, says: ["found a dictionary of secretbox."]}
- {at: "encryption:providers", pillar: {encryption: [{resources: [secrets], providers: [{secretbox: {keys: []}}]}]}, says: ["keys: [NAME]"]}
- {at: "encryption:providers", pillar: {encryption: [{resources: [secrets], providers: [{identity: 5}]}]}, says: ["found a dictionary of identity."]}
- {at: "encryption:providers", pillar: {encryption: [{resources: [secrets], providers: [{secretbx: {keys: [a]}}]}]}, says: ["no such provider as 'secretbx' (nearest: secretbox)"]}
- {at: "encryption:resources", pillar: {encryption: [{resources: [5], providers: [{identity: {}}]}]}, says: ["expected a resource", "found 5"]}
- {at: "encryption", pillar: {encryption: [{resources: [secrets], providers: [{kms: {apiVersion: v2, name: a, endpoint: "unix:///x"}}, {identity: null}]}]}, ok: true}
# Ranges, times, places.
- {at: "cluster:service_cidr", pillar: {cluster: {service_cidr: 10.32.0.0/32}}, says: ["10.32.0.0/32 has 1 addresses", "at least 8"]}
- {at: "rollout:gate:timeout_s", pillar: {rollout: {gate: {timeout_s: 0}}}, says: ["0, expected more than 0 seconds"]}
- {at: "rollout:gate:interval_s", pillar: {rollout: {gate: {interval_s: 0}}}, says: ["0, expected more than 0 seconds"]}
- {at: "rollout:gate:window_s", pillar: {rollout: {gate: {window_s: .nan}}}, says: ["nan, which is no usable number"]}
- {at: "rollout:turn:ttl_s", pillar: {rollout: {turn: {ttl_s: 0}}}, says: ["0, expected 1 or more seconds"]}
- {at: "rollout:rehearsal:timeout_s", pillar: {rollout: {rehearsal: {timeout_s: 0}}}, says: ["0, expected more than 0 seconds"]}
- {at: "rollout:keep_generations", pillar: {rollout: {keep_generations: 0}}, says: ["0, expected 1 or more."]}
- {at: "rollout:keep_releases", pillar: {rollout: {keep_releases: -1}}, says: ["-1, expected 0 or more."]}
- {at: "rollout:snapshots:keep", pillar: {rollout: {snapshots: {keep: -1}}}, says: ["-1, expected 0 or more."]}
- {at: "rollout:preflight:min_free_mib", pillar: {rollout: {preflight: {min_free_mib: -1}}}, says: ["-1, expected 0 or more MiB"]}
- {at: "binaries:timeout_s", pillar: {binaries: {timeout_s: 0}}, says: ["0, expected 1 or more seconds"]}
- {at: "pki:days_remaining", pillar: {pki: {days_remaining: -1}}, says: ["-1, expected 0 or more days"]}
- at: "rollout"
  pillar: {rollout: {turn: {settle_s: 0, neighbours_timeout_s: 0}, rehearsal: {max_mib: 0}, preflight: {min_free_mib: 0}, snapshots: {keep: 0}}}
  ok: true
- {at: "admin:kubeconfig", pillar: {admin: {kubeconfig: admin/kubeconfig}}, says: ["'admin/kubeconfig' is not an absolute path"]}
- at: ""
  pillar: {scheduler: {port: 10257}}
  says: ["controller_manager:port and scheduler:port are the same port 10257 of one address", "each needs its own"]
- at: ""
  pillar: {apiserver: {port: 2379, settings: {bind-address: 0.0.0.0}}}
  says: ["apiserver:port", "etcd:client_port", "the same port 2379"]
- {at: "scheduler:port", pillar: {scheduler: {port: 10257, settings: {bind-address: 127.0.0.1}}}, ok: true}
- {at: "scheduler:port", pillar: {scheduler: {port: 10257, enabled: false}}, ok: true}
# A pin that nothing is compared with.
- {at: "binaries:checksums:kubctl", pillar: {binaries: {checksums: {kubctl: aa}}}, says: ["no download has this name (nearest: kubectl)"]}
- at: "binaries:checksums:kube-scheduler"
  pillar: {binaries: {names: [kubectl], checksums: {kube-scheduler: aa}}}
  says: ["no download has this name"]
- at: "etcd:checksums:etcd-v3.7.2-linux-amd64.tar.gz"
  pillar: {etcd: {checksums: {etcd-v3.7.2-linux-amd64.tar.gz: aa}}}
  says: ["no download has this name (nearest: etcd-v3.7.3-linux-amd64.tar.gz)"]
- at: "etcd:checksums"
  pillar: {etcd: {checksums: {etcd-v3.7.3-linux-amd64.tar.gz: aa, etcd-v3.7.3-linux-arm64.tar.gz: bb}}}
  ok: true
- {at: "unit:x", pillar: {unit: {x: -1}}, says: ["no such key"]}
# What may be a key is not told.
- {at: "encryption", pillar: {encryption: "QUFBQUFBQUFBQUFBQUFBQQ=="}, says: ["found a text of 24 characters"]}
- {at: "encryption", pillar: {encryption: ["QUFBQUFBQUFBQUFBQUFBQQ=="]}, says: ["found a text of 24 characters"]}
- {at: "encryption", pillar: {encryption: {kind: EncryptionConfiguration, resources: [{keys: [c2VjcmV0]}]}}, says: ["found a dictionary of kind, resources."]}
- {at: "pki:service_account", pillar: {pki: {service_account: "-----BEGIN PRIVATE KEY-----"}}, says: ["found a text of 27 characters"]}
- {at: "admin:kubeconfig", pillar: {admin: {kubeconfig: "client-key-data: c2VjcmV0"}}, says: ["a text of 25 characters is not an absolute path"]}
- {at: "apiserver:settings:token-auth-file", pillar: {apiserver: {settings: {token-auth-file: [{token: c2VjcmV0}]}}}, says: ["list or dictionary of those."]}
- {at: "apiserver:files:tls.key:pki", pillar: {apiserver: {files: {tls.key: {pki: "-----BEGIN PRIVATE KEY-----"}}}}, says: ["the name of certificate material", "found a text of 27 characters"]}
- {at: "scheduler:unit:Install", pillar: {scheduler: {unit: {Install: 5}}}, says: ["expected a dictionary, found 5"]}
- {at: "unit:support", pillar: {unit: {support: x}}, says: ["no such key"]}
- {at: "rollout:snapshots:directory", pillar: {rollout: {snapshots: {directory: backups}}}, says: ["'backups' is not an absolute path"]}
- {at: "rollout:gate:window_s", pillar: {rollout: {gate: {window_s: .inf}}}, says: ["inf, which is no usable number"]}
- {at: "etcd:release_dir", pillar: {etcd: {release_dir: /opt/kubernetes}}, says: ["/opt/kubernetes is kubernetes_controller:release_dir already"]}
- {at: "binaries:names", pillar: {binaries: {names: [kube-apiserver, kubectl, kubectl]}}, says: ["a name occurs twice"]}
- {at: "endpoint:host", pillar: {endpoint: {host: "fd00::1"}}, ok: true}
- {at: "unit:Service:Nice", pillar: {unit: {Service: {Nice: "5\nUser=root"}}}, says: ["an option cannot have a line break"]}
- {at: "unit:Service:Nice", pillar: {unit: {Service: {Nice: ["5\nUser=root"]}}}, says: ["an option cannot have a line break"]}
- {at: "pki:certificates:mine:authority", pillar: {pki: {authorities: {signer: {enabled: false}}, certificates: {mine: {authority: signer, usage: [clientAuth], common_name: x, for: master}}}}, says: ["signer is switched off"]}
# What only the master makes.
- {at: "pki:certificates:admin:common_name", seen_by: master, pillar: {pki: {certificates: {admin: {common_name: ""}}}}, says: ["0 characters, expected 1 to 64"]}
- {at: "pki:authorities:etcd:common_name", seen_by: master, pillar: {pki: {authorities: {etcd: {common_name: ""}}}}, says: ["0 characters, expected 1 to 64"]}
- {at: "pki:certificates:admin:sans", seen_by: master, pillar: {pki: {certificates: {admin: {sans: [bücher.example]}}}}, says: ["'bücher.example' is not in ASCII"]}
- {at: "pki:certificates:scheduler", seen_by: master, pillar: {pki: {files: {controller-manager.crt: x.pem, scheduler.crt: x.pem}}}, says: ["is the same file as controller-manager, by kubernetes_controller:pki:files"]}
- {at: "etcd:settings:config-file", pillar: {etcd: {settings: {config-file: /etc/etcd.yml}}}, says: ["etcd ignores all others", "leave out this flag"]}
- {at: "etcd:unit:Service:Environment", pillar: {etcd: {unit: {Service: {Environment: ETCD_FORCE_NEW_CLUSTER=true}}}}, says: ["ETCD_FORCE_NEW_CLUSTER: ", "kubernetes_controller:etcd:settings"]}
- {at: "etcd:unit:Service:Environment", pillar: {etcd: {unit: {Service: {Environment: [GOGC=50, '"A=1" "ETCD_INITIAL_CLUSTER_STATE=new"']}}}}, says: ["ETCD_INITIAL_CLUSTER_STATE: "]}
- {at: "unit:Service:PassEnvironment", pillar: {unit: {Service: {PassEnvironment: ETCD_NAME}}}, says: ["ETCD_NAME: "]}
- {at: "etcd:unit:Service:UnsetEnvironment", pillar: {etcd: {unit: {Service: {UnsetEnvironment: ETCD_INITIAL_CLUSTER_STATE}}}}, says: ["ETCD_INITIAL_CLUSTER_STATE: "]}
- {at: "etcd:unit:Service:EnvironmentFile", pillar: {etcd: {unit: {Service: {EnvironmentFile: /etc/default/etcd}}}}, says: ["only the formula may give etcd a file"]}
- {at: "unit:Service:EnvironmentFile", pillar: {unit: {Service: {EnvironmentFile: [-/etc/default/proxy]}}}, says: ["only the formula may give etcd a file", "below that one's own unit"]}
- {at: "", pillar: {unit: {Service: {EnvironmentFile: /etc/default/proxy}}, etcd: {unit: {Service: {EnvironmentFile: null}}}}, ok: true}
- {at: "", pillar: {apiserver: {unit: {Service: {EnvironmentFile: /etc/default/proxy, Environment: ETCD_X=1}}}}, ok: true}
- {at: "", pillar: {etcd: {managed: false, servers: ["https://10.8.0.9:2379"]}, unit: {Service: {EnvironmentFile: /etc/default/proxy}}}, ok: true}
# What is said at two places, where only one counts.
- at: "apiserver:settings:oidc-client-id"
  pillar: {apiserver: {settings: {oidc-issuer-url: "https://idp", oidc-client-id: k8s}}}
  says: ["takes no oidc-* flags beside authentication-config", "kubernetes_controller:apiserver:files:authentication.yaml:yaml:jwt", "leave oidc-client-id, oidc-issuer-url out"]
- at: "apiserver:settings:anonymous-auth"
  pillar: {apiserver: {settings: {anonymous-auth: false}}}
  says: ["does not take it beside kubernetes_controller:apiserver:files:authentication.yaml:yaml:anonymous", "write {enabled: false, conditions: null} there"]
- {at: "", pillar: {apiserver: {settings: {anonymous-auth: false, authentication-config: null}, files: {authentication.yaml: null}}}, ok: true}
- {at: "", pillar: {apiserver: {files: {authentication.yaml: {yaml: {anonymous: {enabled: false, conditions: null}}}}}}, ok: true}
# What is declared never vanishes.
- {at: "apiserver:pairs:tls.cert", pillar: {apiserver: {pairs: {tls.cert: {key: tls.key}}}}, says: ["tls.cert is not a file of the generation (nearest: tls."]}
- {at: "apiserver:pairs:tls.crt:key", pillar: {apiserver: {pairs: {tls.crt: {key: tsl.key}}}}, says: ["tsl.key is not a file of the generation (nearest: tls.key)"]}
- {at: "apiserver:pairs:tls.crt:authority", pillar: {apiserver: {pairs: {tls.crt: {authority: kubernetes-ca.crt}}}}, says: ["kubernetes-ca.crt is not a file of the generation"]}
- {at: "", pillar: {apiserver: {files: {front-proxy-client.crt: null, front-proxy-client.key: null}, settings: {proxy-client-cert-file: null, proxy-client-key-file: null}}}, ok: true}
# What was accepted, and meant nothing or harm.
- {at: "conf_dir", pillar: {conf_dir: /etc}, says: ["/etc belongs to the whole system", "Name one of its own"]}
- {at: "scheduler:conf_dir", pillar: {scheduler: {conf_dir: /var/lib}}, says: ["/var/lib belongs to the whole system"]}
- {at: "rollout:record_dir", pillar: {rollout: {record_dir: /var/log}}, says: ["/var/log belongs to the whole system"]}
- {at: "pki:directory", pillar: {pki: {directory: /srv}}, says: ["/srv belongs to the whole system"]}
- {at: "release_dir", pillar: {release_dir: "/opt/my k8s"}, says: ["contains ' ', which systemd would misread"]}
- {at: "log_dir", pillar: {log_dir: "/var/log/%H"}, says: ["contains '%'"]}
- {at: "binaries:names", pillar: {binaries: {names: [kube-apiserver, ""]}}, says: ["expected the name of a file, found ''"]}
- {at: "apiserver:user", pillar: {apiserver: {user: ""}}, says: ["'' is not the name of an account"]}
- {at: "apiserver:user", pillar: {apiserver: {user: "1000"}}, says: ["'1000' is not the name of an account"]}
- {at: "etcd:group", pillar: {etcd: {group: "etcd users"}}, says: ["'etcd users' is not the name of an account"]}
- {at: "cluster:name", pillar: {cluster: {name: ""}}, says: ["'' is not a name"]}
- {at: "cluster:domain", pillar: {cluster: {domain: ""}}, says: ["'' is not a DNS domain"]}
- {at: "rollout:turn:key", pillar: {rollout: {turn: {key: ""}}}, says: ["'' is not a key such as /kubernetes_controller/turn"]}
- {at: "pki:pillar", pillar: {pki: {pillar: "my:pki"}}, says: ["'my:pki' is not a key of the pillar"]}
- {at: "apiserver:probe:path", pillar: {apiserver: {probe: {path: livez}}}, says: ["'livez' is not a path such as /readyz"]}
- {at: "scheduler:probe:lease", pillar: {scheduler: {probe: {lease: "a b"}}}, says: ["'a b' is not a lease"]}
- {at: "scheduler:probe:lease", pillar: {scheduler: {probe: {lease: ""}}}, ok: true}
- {at: "admin:kubeconfig", pillar: {admin: {kubeconfig: /root/.kube/}}, says: ["'/root/.kube/' is not an absolute path"]}
- {at: "pki:files:apiserver.cert", pillar: {pki: {files: {apiserver.cert: x.pem}}}, says: ["no certificate, CA or key has this name (nearest: apiserver."]}
- {at: "pki:files", pillar: {pki: {files: {encryption-key1: x.key, kubernetes-ca.crt: ca.pem}}}, ok: true}
- {at: "scheduler:settings:secure-port", pillar: {scheduler: {settings: {secure-port: 10359}}}, ok: true}  # it is asked where it binds
- {at: "etcd:settings:data-dir", pillar: {etcd: {settings: {data-dir: /data}}}, says: ["Set kubernetes_controller:etcd:data_dir instead"]}
- {at: "rollout:ignore", pillar: {rollout: {ignore: [etcd, etcd]}}, ok: true}  # pillar_merge_lists: True
- {at: "", seen_by: master, pillar: {pki: {certificates: {admin: {sans: ["*.k8s.example", my_host, "fd00::1"]}}}}, ok: true}
# The address that controllers share.
- {at: "endpoint:address", pillar: {endpoint: {managed: true}}, says: ["empty", "Name a free address in the network of kubernetes_controller:interface"]}
- {at: "endpoint:address", pillar: {endpoint: {address: 10.8.0.100}}, says: ["needs kubernetes_controller:endpoint:managed"]}
- {at: "endpoint:address", pillar: {endpoint: {managed: true, address: k8s.example.com}}, says: ["is not an IP address"]}
- {at: "endpoint:address", pillar: {endpoint: {managed: true, address: 10.8.0.102}}, says: ["10.8.0.102 belongs to controller-2 alone", "Name a free one"]}
- {at: "endpoint:managed", pillar: {endpoint: {managed: true, address: 10.8.0.100}, apiserver: {enabled: false}}, says: ["the controllers run no API server"]}
- {at: "", pillar: {endpoint: {managed: true, address: 10.8.0.100}, apiserver: {settings: {bind-address: 0.0.0.0}}}, says: ["endpoint:port and apiserver:port are the same port 6443 of one address"]}
- {at: "", pillar: {endpoint: {managed: true, address: 10.8.0.100, port: 443}, apiserver: {settings: {bind-address: 0.0.0.0}}}, ok: true}
- {at: "", pillar: {endpoint: {managed: true, address: 10.8.0.100}}, ok: true}
# What Kubernetes takes, and with which nothing works.
- {at: "apiserver:settings:authorization-mode", pillar: {apiserver: {settings: {authorization-mode: [RBAC]}}}, says: ["has no Node (RBAC)", "every kubelet"]}
- {at: "apiserver:settings:authorization-mode", pillar: {apiserver: {settings: {authorization-mode: null}}}, says: ["lets everybody do everything"]}
- at: "apiserver:files:authorization.yaml:yaml:authorizers"
  pillar:
    apiserver:
      settings: {authorization-mode: null, authorization-config: "{live}/authorization.yaml"}
      files: {authorization.yaml: {yaml: {authorizers: [{type: Webhook, name: a}, {type: RBAC, name: b}]}}}
  says: ["has no Node (Webhook, RBAC)"]
- at: "controller_manager:settings:controllers"
  pillar: {controller_manager: {settings: {controllers: [token-cleaner-controller, -ttl-controller]}}}
  says: ["has no '*' (token-cleaner-controller,-ttl-controller)", "Add '*'"]
- {at: "controller_manager:settings:leader-elect", pillar: {controller_manager: {settings: {leader-elect: false}}}, says: ["kube-controller-manager would work on all controllers"]}
- {at: "scheduler:config:leaderElection:leaderElect", pillar: {scheduler: {config: {leaderElection: {leaderElect: false}}}}, says: ["kube-scheduler would work on all"]}
- {at: "cluster:pod_cidr", pillar: {cluster: {pod_cidr: 10.200.0.0/25}}, says: ["10.200.0.0/25 is smaller than a node's part of it (/24)", "node-cidr-mask-size-ipv4"]}
- {at: "cluster:pod_cidr", pillar: {cluster: {pod_cidr: "10.200.0.0/16,fd00:200::/40"}}, says: ["fd00:200::/40 has too many parts of /64"]}
- at: "controller_manager:settings:node-cidr-mask-size"
  pillar: {cluster: {pod_cidr: "10.200.0.0/16,fd00:200::/56"}, controller_manager: {settings: {node-cidr-mask-size: 25}}}
  says: ["is not for two pod ranges"]
- {at: "etcd:settings:quota-backend-bytes", pillar: {etcd: {settings: {quota-backend-bytes: 8}}}, says: ["8 bytes are too few"]}
- at: "etcd:settings:initial-advertise-peer-urls"
  pillar: {etcd: {settings: {initial-advertise-peer-urls: "https://{id}.example.com:2380"}}}
  says: ["https://controller-1.example.com:2380 does not have this controller's address (10.8.0.101)"]
- {at: "controllers:a=b", pillar: {controllers: {a=b: 10.8.0.104}}, says: ["no slash, space, comma or ="]}
- {at: "backups:directory", pillar: {backups: {directory: /var/lib/etcd}}, says: ["a restore or repair replaces"]}
- {at: "backups:sets", pillar: {backups: {sets: /wal/sets}, etcd: {settings: {wal-dir: /wal}}}, says: ["is in /wal"]}
- {at: "backups:directory", pillar: {backups: {directory: /var/lib/kubernetes/generations/b}}, says: ["the formula deletes"]}
