"""Gives a controller of kubeadm a past: etcd's data has moved, a copy of its manifest is left, and others have files there."""

MANIFESTS, DATA, LOGS = "/etc/kubernetes/manifests", "/mnt/ssd/etcd", "/var/log/kube-audit"
PAST = f"""
    mv {MANIFESTS}/etcd.yaml /root/etcd.bak
    timeout 120 sh -c 'while pgrep -x etcd; do sleep 0.2; done'
    mkdir -p /mnt/ssd; cp -a /var/lib/etcd {DATA}; install -m 0600 /dev/null {DATA}/snapshot.db
    systemctl stop kubelet
    cp /root/etcd.bak {MANIFESTS}; sed 's,path: /var/lib/etcd,path: {DATA},' /root/etcd.bak >{MANIFESTS}/etcd.yaml
    systemctl start kubelet
    for days in $(seq 5 10 195); do echo event >{LOGS}/audit-$(date -d "$days days ago" +%FT%H-%M-%S.000).log; done
    chown games $(ls {LOGS}/audit-* | head -n 1)
    install -d -o www-data -g www-data {LOGS}/web; install -o www-data -g www-data -m 0640 /dev/null {LOGS}/web/access.log
    install -d -m 0770 -o games -g games /var/log/kubernetes /opt/etcd
"""


def shell(cluster, script):
    return cluster.nodes[0].exec(["sh", "-ec", script]).stdout


def assert_has(cluster, name):
    cluster.cluster.wait_for(f"the ConfigMap {name}", lambda: cluster.kubectl("get", "configmap", name, check=False))
