# Pillars for nodes, as they are typed below `kubernetes_controller`, with the one note or error that check-pillar has for each.
# Unless a case has `workers`, it gets one worker in the pool `gpu`, or else in none.
silent:
  - 'workers: {w1: {address: 10.8.0.201, labels: {a: true, b: 12, c: "01", d: ""}, taints: ["nvidia.com/gpu=:NoSchedule"]}}'
  - 'workers: {w1: {address: 10.8.0.201, labels: [a=b, c=]}, w2: null}'
  - 'workers: {W1.Example.COM: {address: [10.8.0.201, "fd10:8::201"], node_name: w1}}'
  - 'workers: {c1: {address: 10.8.0.101, node_name: first, pool: controllers}}'
  - 'worker: {batch_size: "25%", flags: [--v=2]}'
  - 'worker: {files: {kubelet.yaml: {maxPods: "200", systemReserved: {cpu: 1}, failSwapOn: "false", clusterDNS: 169.254.20.10}}}'
  - 'worker: {files: {kubelet.yaml: {containerRuntimeEndpoint: "unix:///var/run/containerd/containerd.sock"}}}'
  - 'worker: {files: {kubelet.yaml: {address: "{address}", cgroupDriver: systemd, evictionHard: {nodefs.available: 5%}, mergeDefaultEvictionSettings: true}}}'
  - 'worker: {files: {kubelet.yaml: {shutdownGracePeriod: 1m30s, registerWithTaints: [{key: a, effect: NoExecute}]}}}'
  - 'worker: {files: {kube-proxy.yaml: {mode: ipvs, ipvs: {strictARP: true}}, extra.env: "", cloud.conf: "[Global]"}}'
  - 'worker: {files: {kube-proxy.service: null, kube-proxy.yaml: null}}'
  - 'worker: {containerd: {plugins: {io.containerd.gc.v1.scheduler: {pause_threshold: 0.05}}, metrics: {address: ":1338"}}}'
  - 'worker: {registries: {docker.io: "https://mirror.example", "*": [mirror.example]}, proxy: "http://proxy:3128"}'
  - 'worker: {registries: {"mirror.example:5000": {ca: /etc/ssl/site.pem, username: a, password: {pillar: "site:password"}}}}'
  - 'pools: {gpu: {runtime: {release: v2.3.9}, files: {kube-proxy.service: null}, sandbox_image: "mirror.example/pause:3.10"}}'
  - 'worker: {files: {kube-proxy.yaml: {conntrack: {maxPerCore: null, min: null}, nodePortAddresses: null, oomScoreAdj: null}}}'
  - 'worker: {files: {kubelet.yaml: {cpuManagerPolicy: static, reservedSystemCPUs: 0, cpuManagerPolicyOptions: {full-pcpus-only: true}}}}'
  - 'worker: {files: {kubelet.yaml: {address: 10.8.0.201, kubeReserved: {pid: 1000, memory: 1073741824}, evictionHard: {nodefs.available: 0}, mergeDefaultEvictionSettings: false}}}'
  - 'worker: {registries: {docker.io: {mirrors: [m.example], skip_verify: false}, localhost: {skip_verify: true}}}'
  - 'worker: {registries: {"*": {mirrors: [mirror], fallback: false}, "mirror:443": {ca: /a}, own.example: {ca: /a, mirrors: []}}}'
  - 'worker: {containerd: {plugins: {io.containerd.grpc.v1.cri: {containerd: {runtimes: {gpu: {runtime_type: io.containerd.runc.v2, options: {systemdCgroup: true}}}}}}}}'
  - 'worker: {runtime: {release: 2.3.9}, containerd: {plugins: {io.containerd.cri.v1.runtime: {containerd: {runtimes: {runc: {options: {SystemdCgroup: true}}}}}}}}'
  - 'worker: {runtime: {release: 2.3.9}, containerd: {plugins: {io.containerd.grpc.v1.cri: {cni: {bin_dir: null, bin_dirs: [/a]}}}}}'
  - "worker: {proxy: {url: p, no_proxy: [.example], username: a, password: {pillar: \"site:password\"}}}\n  pools: {gpu: {proxy: \"\"}}"
  - "worker: {files: {kubelet.yaml: {maxPods: 30}}}\n  pools: {gpu: {flags: {max-pods: 100}}}"
  - "worker: {flags: {feature-gates: A=true}}\n  pools: {gpu: {files: {kubelet.yaml: {featureGates: {B: true}}}}}"
  - "worker: {files: {kubelet.yaml: {cpuManagerPolicy: static}}}\n  pools: {gpu: {flags: {kube-reserved: cpu=1}}}"
  - "worker: {runtime: {runc_release: 1.4.0}}\n  pools: {gpu: {runtime: {release: 2.3.9}}}"
  - 'worker: {flags: {node-labels: {cuda: 12.4}, cert-dir: /var/lib/kubelet/pki/}}'
  - 'worker: {files: {a.json: {apiVersion: kubelet.config.k8s.io/v1, kind: CredentialProviderConfig}}, flags: {image-credential-provider-config: /etc/kubernetes/a.json}}'
  - "flannel: {managed: true}\n  worker: {files: {flanneld.json: {Backend: {DirectRouting: true, port: 4789, MTU: 1400}}}}"
  - "flannel: {managed: true}\n  worker: {files: {flanneld.json: {enableNFTables: false}}}"
  - 'flannel: {managed: true, flags: [--iface=eth1, --iface=eth2, "--public-ip={address}"]}'
  - 'worker: {flags: [--node-labels=a=1, --node-labels=b=2, --system-reserved=cpu=1, --system-reserved=memory=1Gi]}'
  - 'coredns: {managed: true, zones: {corp.test: {text: "cache 30 # forward comes last\nforward . tls://10.3.0.53 { tls_servername dns.test }"}}}'
  - 'coredns: {managed: true, zones: {corp.test: {text: "template IN any {\n answer \"corp.test 5 IN TXT cache\"\n}"}}}'
  - 'coredns: {managed: true, zones: {corp.test: {text: "rewrite name regex a b answer auto\nforward 10.0.0.0/8 10.1.0.53"}}}'
  - 'coredns: {managed: true, image: "registry.test/coredns:own", zones: {corp.test: {text: "alias"}}}'
  - 'coredns: {managed: true, zones: {corp.test: {hosts: {db.corp.test: 10.8.0.50}}, test: ["dns://10.1.0.53"], 10.in-addr.arpa: 10.1.0.53}}'
  - 'coredns: {managed: true, zones: {corp.test: {text: "template ANY AAAA { rcode NXDOMAIN }\nforward . 10.1.0.53"}}}'
  - 'coredns: {managed: true, zones: {corp.test: {text: "forward . tls://10.3.0.53 { tls_servername dns.test policy sequential }"}}}'
  - 'coredns: {managed: true, zones: {corp.test: {text: "forward Lab.Corp.Test. 10.1.0.53"}, a.test: {text: "forward test 10.1.0.53"}}}'
  - 'coredns: {managed: true, zones: {corp.test: {text: "rewrite name suffix corp.test corp.example\nforward corp.example 10.1.0.53"}}}'
notes:
  'workers: {w1: {address: 10.8.0.201, labels: {ssd: yes}}}': "labels:ssd: YAML reads this as true or false"
  'pools: {gpu: {labels: {rack: 01}}}': "labels:rack: YAML reads this as a number"
  'pools: {gpu: {taints: [{key: a, value: 1_0, effect: NoSchedule}]}}': "taints:value: YAML reads this as a number"
  'workers: {w1: {address: 10.8.0.201, labels: {role: }}}': 'labels:role: has no value, so it is removed. Write ""'
  'workers: {w1: }': "workers:w1: has no value"
  'workers: {007: 10.8.0.201}': "workers: YAML reads a name here"
  'workers: {w1: 10.200.0.5}': "workers:w1: 10.200.0.5 is inside kubernetes_controller:cluster:pod_cidr"
  'workers: {w1: 10.32.0.5}': "cluster:service_cidr"
  'cluster: {pod_cidr: "10.200.0.0/16,fd00::/56"}': "workers:w1: has no IPv6 address"
  'worker: {files: {kube-proxy.service: }}': "kube-proxy.service: has no value"
  'worker: {files: {kubelet.yaml: {maxPod: 200}}}': "kubelet.yaml:maxPod: kubelet has no such field"
  'pools: {gpu: {files: {kubelet.yaml: {max-pods: 200}}}}': "pools:gpu:files:kubelet.yaml:max-pods: kubelet has no such field"
  'worker: {files: {kube-proxy.yaml: {strictARP: true}}}': "(nearest: ipvs:strictARP)"
  'worker: {files: {kubelet.yaml: {yaml: {maxPods: 200}}}}': "directly below its name"
  'worker: {files: {cloud.conf: {pillar: "site:cloud"}}}': "directly below its name"
  'worker: {files: {kubelet.yml: {maxPods: 200}}}': "kubelet.yml: goes to /etc/kubernetes, where nothing reads it"
  'worker: {files: {hosts.toml: "server = 1"}}': "`registries`"
  'worker: {files: {kubelet.yaml: "salt://k8s/kubelet.yaml"}}': "not its source"
  'worker: {files: {kubelet.yaml: {clusterDNS: [10.96.0.10]}}}': "clusterDNS: 10.96.0.10 is outside"
  'worker: {files: {kubelet.yaml: {clusterDomain: k8s.local}}}': "clusterDomain: is not cluster.local"
  'worker: {files: {kubelet.yaml: {cgroupDriver: cgroupfs}}}': "cgroupDriver: is cgroupfs"
  'worker: {files: {kubelet.yaml: {authentication: {x509: {clientCAFile: /etc/kubernetes/pki/ca.crt}}}}}': "puts no file there"
  'worker: {files: {kube-proxy.yaml: {clusterCIDR: 10.244.0.0/16}}}': "clusterCIDR: is not 10.200.0.0/16"
  'worker: {containerd: {sandbox_image: "a:1"}}': "(nearest: plugins:io.containerd.grpc.v1.cri:sandbox_image)"
  'worker: {containerd: {version: 3}}': "version: is 3"
  'worker: {containerd: {plugins: {cri: {sandbox_image: "a:1"}}}}': "plugins:cri: containerd has no such plugin"
  'worker: {containerd: "[plugins.\"io.containerd.grpc.v1.cri\"]\nenable_cdi = true"}': "Write `version = 2`"
  'worker: {registries: {docker.io: {mirrors: [mirror.example], ca: /ca.pem}}}': "not used for its mirrors"
  'worker: {proxy: {url: "proxy:3128", username: a, password: {pillar: "site:other"}}}': "these files have no such key"
  'worker: {proxy: {no_proxy: [.example]}}': "proxy: has no effect"
  'worker: {flags: {cluster-dns: 10.96.0.10}}': "flags:cluster-dns: 10.96.0.10 is outside"
  'pools: {gpu: {flags: }}': "to keep that of `worker`"
  "worker: {flags: {max-pods: 100}}\n  pools: {gpu: {files: {kubelet.yaml: {maxPods: 30}}}}": "gpu:files:kubelet.yaml:maxPods: is overruled"
  "worker: {sandbox_image: 'a:1'}\n  pools: {gpu: {containerd: {plugins: {io.containerd.grpc.v1.cri: {sandbox_image: 'a:2'}}}}}": "is overruled"
  'worker: {files: {kubelet.yaml: {systemReserved: {memory: 512}}}}': "means 512 bytes"
  'worker: {files: {kubelet.yaml: {systemReserved: {memory: 512m}}}}': "thousandths of a byte"
  'worker: {files: {kubelet.yaml: {systemReserved: {cpu: 500}}}}': "means 500 cores"
  'worker: {files: {kubelet.yaml: {containerLogMaxSize: 50}}}': "means 50 bytes"
  'worker: {flags: {kube-reserved: memory=512}}': "flags:kube-reserved:memory: means 512 bytes"
  'worker: {registries: {docker.io: "m.example:5000", m.example: {ca: /a}}}': "needs an entry m.example:5000"
  'worker: {registries: {docker.io: {mirrors: [mirror], ca: /a}}}': "an entry mirror:443"
  'worker: {registries: {"*": {mirrors: [m.example], fallback: false}, own.example: {username: a, password: {pillar: "site:password"}}}}': "is never asked"
  'worker: {containerd: {plugins: {io.containerd.grpc.v1.cri: {containerd: {runtimes: {gpu: {runtime_type: io.containerd.runc.v2}}}}}}}': "lacks `SystemdCgroup"
  'worker: {containerd: "version = 2"}': "worker:containerd: lacks the default's SystemdCgroup"
  'worker: {containerd: {plugins: {io.containerd.grpc.v1.cri: null}}}': "lacks the default's SystemdCgroup"
  'worker: {runtime: {release: 2.3.9}, containerd: {plugins: {io.containerd.grpc.v1.cri: {cni: {bin_dirs: [/a]}}}}}': "is overruled"
  'worker: {runtime: {release: 2.3.9}, containerd: {plugins: {io.containerd.grpc.v1.cri: {registry: {config_path: /a}}, io.containerd.cri.v1.images: {registry: {config_path: /b}}}}}': "is replaced"
  'worker: {files: {kubelet.yaml: {serverTLSBootstrap: true}}}': "does not approve"
  'worker: {files: {kubelet.yaml: {rotateCertificates: false}}}': "does not renew"
  'worker: {files: {kubelet.yaml: {rotateCertificates: null}}}': "does not renew"
  'worker: {files: {kubelet.yaml: {registerNode: false}}}': "gets no Node"
  'worker: {flags: {register-node: false}}': "flags:register-node: is false"
  'worker: {files: {kubelet.yaml: {address: 10.8.0.77}}}': "address: is not 10.8.0.201"
  'worker: {flags: {cert-dir: /data/pki}}': "flags:cert-dir: kube-proxy's unit"
  'worker: {files: {daemon.json: {a: b}}}': "is written as YAML"
  'worker: {files: {kubelet.yaml: {address: {address}}}}': "Quote it"
  'worker: {files: {kube-proxy.yaml: {hostnameOverride: {id}}}}': "Quote it"
  'worker: {files: {kube-proxy.yaml: {portRange: }}}': "portRange: has no value"
  'worker: {files: {kube-proxy.yaml: {portRang: }}}': "no default to remove"
  'worker: {flags: {node-labels: {cuda: 12.10}}}': "cuda: YAML reads this as a number"
  'worker: {runtime: {runc_release: 1.4.0}}': "runc_release: has no effect"
  'pools: {gpu: {}, controller: {flags: {v: 2}}}': "pools:controller: has no nodes"
  'worker: {on_controllers: true, files: {kubelet.yaml: {systemReserved: null}}}': "leaves the formula's reservation"
  "flannel: {managed: true}\n  worker: {files: {flanneld.json: {Port: 4789}}}": "flanneld.json:Port: flanneld has no such field, and ignores it (nearest: Backend:Port)"
  "flannel: {managed: true}\n  worker: {files: {flanneld.json: {MTU: 1400}}}": "The MTU of pods is kubernetes_controller:flannel:mtu"
  "flannel: {managed: true}\n  worker: {files: {flanneld.json: {Type: host-gw}}}": "The backend is kubernetes_controller:flannel:backend"
  "flannel: {managed: true}\n  worker: {files: {flanneld.json: {Backend: {DirectRouteing: true}}}}": "(nearest: DirectRouting)"
  "flannel: {managed: true}\n  worker: {files: {flanneld.json: {Backend: {EnableNFTables: false}}}}": "Write it outside of Backend"
  "flannel: {managed: true, backend: host-gw}\n  worker: {files: {flanneld.json: {Backend: {DirectRouting: true}}}}": "the backend host-gw has no options"
  "flannel: {managed: true}\n  worker: {files: {flanneld.json: {SubnetLen: 25}}}": "node-cidr-mask-size"
  "flannel: {managed: true}\n  worker: {files: {flanneld.json: \"{\\\"Vni\\\": 2}\"}}": "(nearest: Backend:VNI)"
  "flannel: {managed: true}\n  pools: {gpu: {files: {flanneld.json: {Learning: true}}}}": "pools:gpu:files:flanneld.json:Learning"
  "flannel: {managed: true}\n  worker: {files: {net-conf.json: \"{}\"}}": "net-conf is flanneld.json"
  "flannel: {managed: true}\n  worker: {files: {net-conf.json: {Backend: {Port: 4789}}}}": "net-conf is flanneld.json"
  "flannel: {managed: true}\n  worker: {files: {10-flannel.conflist: {name: cbr0}}}": "is flanneld.conflist"
  'flannel: {managed: true, flags: {iface: "eth1,eth2"}}': "does not split this flag"
  'flannel: {managed: true, flags: {public-ip: [10.0.0.1, 10.0.0.2]}}': "takes one value here"
  'flannel: {managed: true, flags: {ifaces: eth1}}': "no such flag, and would not start (nearest: iface)"
errors:
  'worker: {runtime: {release: 2.3.9}, containerd: {plugins: {io.containerd.cri.v1.runtime: {containerd: {runtimes: {gpu: {runtime_type: io.containerd.runc.v2}}}}}}}': "runc would lose"
  'worker: {registries: {m.example: {ca: /a}, username: bob, password: open-sesame}}': "has username, password in place of a host"
  'worker: {registries: {mirrors: ["https://m.example"]}}': "has mirrors in place of a host"
  'worker: {registries: {dockerhub: "https://m.example"}}': "dockerhub: not a registry"
  'worker: {registries: {token: open-sesame}}': "token: not a registry"
  'worker: {registries: {m.example: "bob:open-sesame"}}': "expected a URL"
  'worker: {registries: {"a:open-sesame@m.example": {skip_verify: true}}}': "has a key that is not a host"
  'worker: {registries: "bob:open-sesame"}': "expected a dictionary"
  'worker: {proxy: "p:3128:a:open-sesame"}': "expected a URL"
  'worker: {proxy: {http_proxy: "http://p:3128"}}': "(nearest: url)"
  'worker: {registries: {m.example: {insecure: true}}}': "(nearest: skip_verify)"
  'worker: {labels: {a: b}}': "an entry of `pools`"
  'pools: {gpu: {release: 1.36.3}}': "Write it below `worker`"
  'worker: {registries: {"mirror.example:99999": {skip_verify: true}}}': "is not a URL"
  'workers: {w1: {address: 10.8.0.201, labels: {cuda: 12.4}}}': "Quote it"
  'workers: {w1: {address: 10.8.0.201, taints: ["example.com/dedicated=gpu:NoSchedul"]}}': "gpu:NoSchedul' is not a taint"
  'workers: {worker-0001.rack-12.hall-3.frankfurt.dc.example.co.uk: 10.8.0.201}': "is too long for a Node"
  'workers: {W1: 10.8.0.201}': "`node_name`"
  'workers: {w1: [10.8.0.201, 10.8.0.202]}': "several addresses of one IP family"
  'workers: {w1: {address: 10.8.0.201, node_name: c1}}': "c1 belongs to c1"
  'workers: {w1: {address: 10.8.0.201, pool: gpu}}': "no such pool"
  'workers: {w1: {address: 10.8.0.201, files: {}}}': "belong into `pools`"
  'pools: {gpu: {flags: {node-ip: 10.8.0.9}}}': "pools:gpu:flags:node-ip: the formula sets this"
  'pools: {gpu: {files: {kubelet.yaml: null}}}': "pools:gpu:files:kubelet.yaml: declared nodes need this file"
  "release: 1.36.3\n  worker: {release: 1.37.2}": "worker:release: 1.37.2 is newer"
  'worker: {runtime: {release: 1.7.28}}': "runtime:release: 1.7.28 is too old"
  'worker: {runtime: {release: 2.3.9, runc_mirror: "http://mirror.example"}}': "binaries:checksums:runc-1.5.4.amd64"
  'worker: {registries: {mirror.example: {username: a, password: open-sesame}}}': "password: expected a reference"
  'worker: {registries: {mirror.example: {username: a}}}': "needs both"
  'worker: {registries: {mirror.example: {ca: {pillar: "site:password"}}}}': "ca: it is not a PEM certificate"
  'worker: {registries: {"*": {mirrors: [mirror.example], skip_verify: true}}}': "would apply to every registry"
  'worker: {registries: {"https://mirror.example": {ca: /ca.pem}}}': "has a scheme"
  'worker: {registries: {docker.io: "https://a:open-sesame@mirror.example"}}': "contains a login"
  'worker: {proxy: "http://a:open-sesame@proxy"}': "contains a login"
  'worker: {sandbox_image: "pause:3.10", containerd: "version = 2"}': "sandbox_image: cannot be merged"
  "flannel: {managed: true}\n  worker: {files: {flanneld.json: {Backend: {DirectRouting: \"true\"}}}}": "Backend:DirectRouting: expected true or false"
  "flannel: {managed: true}\n  worker: {files: {flanneld.json: {backend: {mtu: \"1400\"}}}}": "backend:mtu: expected a whole number"
  "flannel: {managed: true}\n  worker: {files: {flanneld.json: {EnableNFTables: 0}}}": "expected true or false"
  "flannel: {managed: true}\n  worker: {files: {flanneld.json: {ENABLENFTABLES: false}}}": "is the same field as EnableNFTables"
  'flannel: {managed: true, flags: [--public-ip=10.0.0.1, --public-ip=10.0.0.2]}': "Keep one"
  'worker: {batch_size: 12.5%}': "expected a whole percentage from 1% to 100%"
  'pools: {gpu: {batch_size: 150%}}': "expected a whole percentage from 1% to 100%"
  'coredns: {managed: true, zones: {corp.test: ["tls://10.1.0.53"]}}': "For tls://, give a zone a `text`"
  'coredns: {managed: true, forwarders: ["https://10.1.0.53"]}': "For https://, give a zone a `text`"
  'coredns: {managed: true, check_names: [10.1.0.5]}': "write 5.0.1.10.in-addr.arpa"
  'coredns: {managed: true, zones: {corp.example.com: [10.1.0.53], example.com: {hosts: {db.corp.example.com: 10.8.0.50}}}}': "the longer zone corp.example.com gets"
  'coredns: {managed: true, zones: {Corp.Test.: {text: whoami}, test: {hosts: {corp.test: 10.8.0.50}}}}': "a `hosts` block in the text of that zone"
  'coredns: {managed: true, zones: {local: {hosts: {db.cluster.local: 10.8.0.50}}}}': "only Services and pods have names in cluster.local"
  'coredns: {managed: true, zones: {corp.test: {text: "cache 30 forward . 10.1.0.53"}}}': "has cache and forward on one line"
  'coredns: {managed: true, zones: {corp.test: {text: "forward . 10.1.0.53 cache 30"}}}': "has forward and cache on one line"
  'coredns: {managed: true, zones: {corp.test: {text: "forward . tls://10.1.0.53 { tls_servername dns.test } cache 30"}}}': "has forward and cache on one line"
  'coredns: {managed: true, zones: {corp.test: {text: "hosts { 10.0.0.1 a.corp.test 10.0.0.2 b.corp.test }"}}}': "has the braces of hosts on one line"
  'coredns: {managed: true, zones: {corp.test: {text: "corp.test:53 {\n forward . 10.1.0.53\n}"}}}': "is a whole block"
  'coredns: {managed: true, image: "registry.test/coredns:own", zones: {corp.test: {text: "corp.test other.test { forward . 10.1.0.53 }"}}}': "is a whole block"
  'coredns: {managed: true, zones: {corp.test: {text: ".\n{\n whoami\n}"}}}': "is a whole block"
  'coredns: {managed: true, zones: {corp.test: {text: "foward . 10.1.0.53"}}}': "has no plugin foward (nearest: forward)"
  'coredns: {managed: true, zones: {corp.test: {text: "forward 10.1.0.53 10.2.0.53"}}}': "write `forward . ADDRESS`"
  'coredns: {managed: true, zones: {corp.test: {text: "cache 30 # forward . 10.1.0.53"}}}': "has no plugin that answers"
  'coredns: {managed: true, zones: {corp.test: {text: "forward . 10.1.0.53{\n force_tcp\n}"}}}': "braces that do not match"
  'coredns: {managed: true, zones: {corp.test: {text: "template IN A {\n answer \"x\n}"}}}': "a quote without an end"
  'coredns: {managed: true, zones: {corp.test: {text: "forward . 10.1.0.53 { except a.corp.test }"}}}': "has the braces of forward on one line"
  'coredns: {managed: true, zones: {corp.test: {text: "cache 30\nforward crop.test 10.1.0.53"}}}': "forwards only crop.test, which is outside of this zone"
