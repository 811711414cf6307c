"""
Every key of the pillar: its kind and its description. The defaults are in ``defaults.yaml``.

``normalise`` reads the pillar by this table, and ``docs/tools/pillar.py`` makes the JSON Schema and the reference from it. Errors
of several keys together are in ``consistency``. The table is Python, so that it reaches a minion with the code that reads it.
"""

from typing import get_args

from k8s_core.model.config import compounds, kinds, values
from k8s_core.model.config.compounds import Endpoint, UnitOption
from k8s_core.model.config.documents import SchedulerConfig
from k8s_core.model.config.flags import Flags
from k8s_core.model.config.kinds import Entry, Kind, Many, Section, Table
from k8s_core.model.config.recipients import recipients
from k8s_core.model.config.schema import SECTIONS
from k8s_core.model.config.sections import Mode, Override, Usage
from k8s_core.model.config.values import choice, directory, number, optional, port, switch, text, word

RESTART, ONE_RUN = "A change restarts the component.", "For one run only."
seconds, timeout = number("seconds", fraction=True), number("seconds", 0.001, fraction=True)
whole_seconds, mebibytes = number("seconds", 1), number("MiB")
materials, usage, sans = Many(values.material, required=True), choice(*get_args(Usage)), Many(values.subject_name)
option_name = values.matching("the name of an option of systemd", r"[A-Za-z][\w.-]*", "not {words}", text)

UNIT = Section(
    {
        name: Table(UnitOption(), option_name, keeps_null=True, doc=f"Options of `[{name}]`, in systemd's syntax.")
        for name in SECTIONS
    },
    advice="An option belongs below its section",
)
KUBECONFIG = Entry(
    {
        "server": text.about("URL of the API server."),
        "user": text.about("Name of the user entry."),
        "authority": materials.about("The CAs to trust, named as for `pki`."),
        "certificate": values.material.about("The client certificate."),
        "key": values.material.about("Its key."),
        "cluster": text.about("Name of the cluster entry. Default: `kubernetes`."),
        "embed": switch.about("`false`: the kubeconfig names files beside it."),
    },
    required=("server", "user", "authority", "certificate", "key"),
)
FILE = Entry(
    {
        "pki": materials.about("Source: names of certificates, CAs or keys, joined in this order."),
        "yaml": compounds.yaml.about("Source: the content as YAML, merged over the default. Not for secrets."),
        "text": text.about("Source: the content as text. Not for secrets."),
        "config": values.true.about("Source: `scheduler:config`."),
        "encryption": values.true.about("Source: the EncryptionConfiguration that `encryption` describes."),
        "kubeconfig": KUBECONFIG.about("Source: a kubeconfig."),
        "pillar": text.about("Source: the pillar key of a text, such as `my_secrets:webhook`. For secrets."),
        "reload": switch.about("`true` if the component reads new content by itself. Otherwise a change restarts it."),
        "mode": values.mode.about('Default: `"0640"`.'),
        "fits": values.material.about("Take only the certificate that belongs to this key."),
    },
    sources=("pki", "yaml", "text", "config", "encryption", "kubeconfig", "pillar"),
)
PAIR = Entry(
    {
        "key": text.about("The file with its key."),
        "authority": text.about("The file with the CA that signed it."),
        "usage": usage.about("What it must allow."),
        "sans": sans.about("Names and addresses that it must be valid for."),
    }
)
CERTIFICATE = Entry(
    {
        "authority": choice("kubernetes", "signer", "etcd", "front-proxy").about("The CA that signs it."),
        "usage": Many(usage, required=True).about("What it allows."),
        "common_name": text.about("The user, for a client."),
        "organization": text.about("The group, for a client."),
        "sans": sans.about("Names and addresses. Your list replaces the default one."),
        "extra_sans": sans.about("Names and addresses in addition to `sans`, like kubeadm's `certSANs`."),
        "for": choice("master").about("`master`: one certificate on the master, not one for each controller."),
        "days_valid": values.days.about("Default: `pki:days_valid`."),
    },
    required=("authority", "usage", "common_name"),
)
PROBE = {"path": values.probe_path.about("What the gate requests. Only status 200 passes.")}
COMPONENT: dict[str, Kind] = {
    "user": values.account.about(f"System account, created if missing. The component's files move to a new one. {RESTART}"),
    "group": values.account.about(f"The only group that may read the component's files. {RESTART}"),
    "settings": Flags(doc=f"Any flag that the release has. A list is joined by commas, a dictionary as `k=v`. {RESTART}"),
    "files": Table(FILE, values.generation_file, doc="Files that flags name as `{live}/NAME`. Each has exactly one source."),
    "pairs": Table(PAIR, doc="Certificates among `files` that the preflight checks, also for expiry. A change restarts nothing."),
    "directories": Table(
        values.mode,
        doc="Where the component may write, as `path: mode`. Its account owns all that is in them. A new path restarts it.",
    ),
    "unit": UNIT.about(f"Its systemd unit, merged over the common `unit`. `[]` or `null` leaves an option out. {RESTART}"),
    "probe": Section(PROBE, doc="The health check."),
}
enabled = switch.about("`false`: do not run it. If it runs already, each rollout says how to stop it.")
conf_dir = directory.about("Where its generations are. After a change, the next rollout needs `rollout:adopt`.")
lease = values.lease.about(
    'The lease that a leader must renew; `""` for none. `{lease}` is the one that its configuration names.'
)
CONTROLLER = {
    "enabled": enabled,
    "conf_dir": conf_dir,
    "port": port.about(f"Its secure port. {RESTART}"),
    **COMPONENT,
    "probe": Section({**PROBE, "lease": lease}, doc="The health check."),
}
AUTHORITY = {
    "managed": switch.about("`true`: the master creates the CA and its certificates. `false`: you bring them."),
    "common_name": text.about("Of a new CA. A rotation with overlap keeps the name that it has."),
    "days_valid": values.days.about("Lifetime of a new CA."),
}
SIGNER = {
    **AUTHORITY,
    "enabled": switch.about("`false`: nobody signs CertificateSigningRequests."),
    "key_on_nodes": switch.about("`false`: its key stays on the master, and `salt-run k8s_csr.sign` signs approved requests."),
}
CLUSTER = {
    "name": values.cluster_name.about(
        "In kubeconfigs, `--cluster-name` and etcd's token. A change restarts the controller manager."
    ),
    "domain": values.domain.about("DNS domain, also in the issuer of tokens. Change it with `k8s_rollout.rotate_issuer`."),
    "pod_cidr": values.ranges().about(
        "Addresses of pods; for dual stack two ranges, the controllers' IP family first. It may grow, or get a second family. "
        "Other changes are refused."
    ),
    "service_cidr": values.ranges(values.LEAST_SERVICES).about(
        "Addresses of Services, written as `pod_cidr`. Its first address is in the API server's certificate. It may only get a "
        "second family."
    ),
    "dns_ip": optional(values.address).about("Where pods find DNS. Empty: the tenth address of `service_cidr`."),
}
ENDPOINT = {
    "host": optional(values.host).about("Name or address of the load balancer, with or without `:PORT`. Empty: `address`."),
    "port": port.about("The load balancer's port."),
    "managed": switch.about("`true`: each controller runs HAProxy, and keepalived gives `address` to one of them."),
    "address": optional(values.address).about("A free address in the controllers' network. Only with `managed`."),
}
BINARIES = {
    "names": Many(values.file_name, distinct=True).about(
        "What to download. Put others into `release_dir/RELEASE/bin/` yourself."
    ),
    "mirror": values.mirror.about("Has `/vRELEASE/bin/linux/ARCH/NAME`. An `http://` mirror needs a pin for each file."),
    "checksums": Table(
        compounds.checksum,
        doc="Pins, as `NAME: sha256:HEX`, `sha512:HEX`, bare hex or `{amd64: HEX, arm64: HEX}`. Without one, the mirror's "
        "checksum counts. `salt-run k8s_release.pin` writes them.",
    ),
    "ca": optional(values.path).about(
        "File on the nodes with the only CAs to trust for mirrors, etcd's too. Empty: the system's."
    ),
    "algorithm": choice("sha256", "sha512").about("Which of the mirror's checksums counts."),
    "timeout_s": whole_seconds.about("How long the mirror may be silent."),
}
PREFLIGHT = {
    "max_clock_skew_s": whole_seconds.about("How much the clocks of two controllers may differ."),
    "min_free_mib": mebibytes.about("Free space for the components' files, data, logs and binaries."),
    "min_available_memory_mib": mebibytes.about("Memory for a rehearsal, beside twice the size of etcd's data. 0: not checked."),
}
TURN = {
    "key": values.etcd_key.about("The lock's key in etcd."),
    "timeout_s": timeout.about("How long to wait for the lock."),
    "ttl_s": whole_seconds.about("When the lock of a node that is cut off expires."),
    "neighbours_timeout_s": seconds.about("How long to wait, with the lock, until the other controllers are ready."),
    "settle_s": seconds.about(
        "How long a restarted API server keeps the lock: at least `rise × inter − 1` of your load balancer."
    ),
}
REHEARSAL = {
    "enabled": switch.about("`false`: only the gate protects what runs."),
    "data": choice("snapshot", "empty").about("On a copy of etcd's data, or on an empty etcd."),
    "directory": optional(directory).about("Where the copy is, preferably not on etcd's disk. Empty: in memory."),
    "max_mib": mebibytes.about("With more data in etcd, the run fails and copies nothing."),
    "memory_max_mib": mebibytes.about("Memory limit, with the copy. 0: 2048 plus four times the size of the data."),
    "timeout_s": timeout.about("When a rehearsal fails."),
    "window_s": seconds.about("How long everything must keep running once it is ready."),
}
GATE = {
    "timeout_s": timeout.about("How long to wait for a healthy component."),
    "interval_s": timeout.about("Between two checks."),
    "consecutive": number("answers", 1).about("Checks that must pass in a row."),
    "window_s": seconds.about("The least time between the first and the last of them."),
}
SNAPSHOTS = {
    "directory": directory.about("Created with mode 0700 if missing."),
    "keep": number().about("How many stay. 0: none is taken."),
}
ROLLOUT = {
    "mode": choice(*get_args(Mode)).about(
        "`automatic`: every state run rolls out. `manual`: a highstate only prepares, rehearses and reports. `renewals`: as "
        "`manual`, but renewed certificates are rolled out."
    ),
    "adopt": switch.about(f"Replace a component that the formula did not start, if its unit has the same name. {ONE_RUN}"),
    "found": switch.about(f"Without a master: bootstrap a new cluster, on all controllers at once. {ONE_RUN}"),
    "replace": Many(values.minion, optional=True).about(
        f"Controllers whose etcd data are lost for good. An empty data directory could also be a missing mount. {ONE_RUN}"
    ),
    "delete_data": switch.about(f"`kubernetes_controller.clean` deletes data and keys, and does not move them aside. {ONE_RUN}"),
    "drop_encryption_keys": switch.about(f"Drop or replace a key that is in use. What it encrypted is lost. {ONE_RUN}"),
    "ignore": Many(choice(*get_args(Override), noun="override"), optional=True).about(f"Refusals to override. {ONE_RUN}"),
    "keep_generations": number(least=1).about("For each component, the live and the last good one included."),
    "keep_releases": number().about("Releases of Kubernetes and of etcd. Older ones that no generation uses are removed."),
    "record_dir": directory.about("On the master, owned by its user: the records of the newest 100 rollouts."),
    "preflight": Section(PREFLIGHT, doc="What is checked before anything is touched."),
    "turn": Section(TURN, doc="The restart lock. Only the node that holds it may restart something that serves."),
    "rehearsal": Section(REHEARSAL, doc="New generations first run beside the live ones, in a network namespace."),
    "gate": Section(GATE, doc="The health check after a start, reload or restart."),
    "snapshots": Section(SNAPSHOTS, doc="Of etcd. Each node takes one before it changes to another release."),
}
BACKUPS = {
    "schedule": optional(values.calendar).about("When a controller takes a backup, as systemd's `OnCalendar`. Empty: never."),
    "directory": directory.about("On the controller that takes it. Created with mode 0700 if missing."),
    "keep": number(least=1).about("Backups in each place. The last complete one and the last proven one stay, too."),
    "recipients": recipients.about(
        "Public keys to encrypt to; the master needs `age`. Without any, scheduled backups are plain snapshots without keys."
    ),
    "command": optional(text).about("Runs as root with each scheduled backup as `$1`. If it fails, the next controller tries."),
    "destination": optional(values.destination).about(
        "Where backups are copied, verified and pruned: a directory that master and controllers have mounted, or `REMOTE:PATH`. "
        "The master needs `rclone`."
    ),
    "remotes": Table(compounds.remote, values.remote_name, doc="rclone's remotes, such as `offsite: {type: s3, provider: AWS}`."),
    "timeout_s": number("seconds", 1).about("A scheduled backup that takes longer fails. Its upload and `command` count, too."),
    "max_age_h": number("hours").about("Health fails if the newest backup is older. With 0, the age follows from `schedule`."),
    "max_proven_age_h": number("hours").about("The same for the newest one that passed a drill. 0: any age passes."),
    "sets": directory.about("On the master, owned by its user: the backups of `k8s_rollout.backup`."),
}
ETCD = {
    "managed": switch.about("`true`: each controller runs a member. Only then do `conf_dir` and the keys after it count."),
    "servers": Many(values.https_url("https://10.8.0.101:2379"), optional=True).about(
        "URLs of your own etcd. Required unless it is managed. A change restarts the API servers."
    ),
    "release": values.release.about(f"3.6 or 3.7. Its tools are downloaded for an external etcd, too. {RESTART}"),
    "mirror": values.mirror.about("Has `/vRELEASE/etcd-vRELEASE-linux-ARCH.tar.gz`."),
    "checksums": Table(
        word, doc="Pins, as `etcd-v3.7.3-linux-amd64.tar.gz: sha256:HEX`. Otherwise the mirror's `SHA256SUMS` counts."
    ),
    "release_dir": directory.about("Has `RELEASE/bin/`."),
    "conf_dir": conf_dir,
    "data_dir": directory.about("Its data. A new path does not move them, and is refused if it has none."),
    "client_port": port.about("A change is refused while etcd runs: see `docs/networking.md`."),
    "peer_port": port.about("As `client_port`."),
    **COMPONENT,
}
AUTHORITIES = {
    "kubernetes": Section(AUTHORITY, doc="Of the API servers and their clients."),
    "signer": Section(SIGNER, doc="Signs CertificateSigningRequests."),
    "etcd": Section(AUTHORITY, doc="Of etcd. You bring that of an external etcd in any case."),
    "front-proxy": Section(AUTHORITY, doc="Of the aggregation layer."),
}
PKI = {
    "directory": directory.about("On the master: the `root_dir` of the external pillar `file_tree`."),
    "file_tree": optional(values.path).about("That `root_dir`, if it is another directory. The master creates links there."),
    "pillar": values.pillar_key.about("The pillar key under which minions get their files."),
    "files": Table(values.file_name, doc="Your names for files that you bring, such as `kubernetes-ca.crt: ca.pem`."),
    "algorithm": choice("ec", "rsa").about("Of new keys. Existing ones stay."),
    "key_size_bits": number("bits").about("256, 384 or 521 for `ec`; 2048, 3072 or 4096 for `rsa`."),
    "days_valid": values.days.about("Lifetime of new certificates, but never beyond that of their CA."),
    "days_remaining": number("days").about(
        "A certificate is renewed so long before it expires; at most a third of its lifetime."
    ),
    "days_warning": number("days").about("Health fails so long before a certificate expires."),
    "authorities": Section(AUTHORITIES, doc="The CAs. One that exists is never changed: rotate it."),
    "service_account": Section(
        {"managed": switch.about("`false`: you bring `service-account.key` and `service-account.pub`.")}, doc="The token key."
    ),
    "encryption": Section({"managed": switch.about("`false`: you bring them.")}, doc="The keys that `encryption` names."),
    "certificates": Table(CERTIFICATE, doc="`files` name them `NAME.crt` and `NAME.key`. A changed one gets a new key."),
}
ADMIN = {
    "kubeconfig": values.admin_file.about('Its path; `{directory}` is `pki:directory`. `""`: no kubeconfig.'),
    "server": optional(values.https_url("https://10.8.0.101:6443")).about("Empty: the endpoint, or else the first controller."),
}
WORKER_FILES = Table(
    compounds.content,
    values.matching("the name of a file", values.FILE_NAME, kinds.EXPECTED, text),
    doc="They go to `/etc/kubernetes` at each run of it. `{id}` and `{address}` are the worker's; `{server}` is the API.",
)
SCHEDULER_CONFIG = SchedulerConfig(kinds.ANY, doc=f"The KubeSchedulerConfiguration. {RESTART}")

TABLE = Section(
    {
        "release": values.release.about(
            "The Kubernetes release, 1.35 to 1.37. Always set it: without it, a cluster keeps the one that runs, and a new one "
            "gets the formula's default. Change it by one minor release at a time."
        ),
        "controllers": Table(
            values.address,
            doc="Required: `minion ID: IP address`, in the order of a rollout. They are also the members of a managed etcd.",
        ),
        "interface": word.about("The interface that has the controller's address. If you name none, the formula finds it."),
        "conf_dir": conf_dir.about(
            "Where the API server's generations are. After a change, the next rollout needs `rollout:adopt`."
        ),
        "bin_dir": directory.about("Gets links to the release that runs. A file in the place of one is an error."),
        "release_dir": directory.about("Has `RELEASE/bin/`. A change restarts the components."),
        "log_dir": directory.about("The audit log is below it. A change restarts the API server."),
        "cluster": Section(CLUSTER, doc="Name and networks."),
        "endpoint": Endpoint(
            ENDPOINT, doc="Where clients reach the API. It goes into certificates and kubeconfigs, by a reload."
        ),
        "binaries": Section(BINARIES, doc="Downloads of Kubernetes."),
        "rollout": Section(ROLLOUT, doc="Checks, timeouts and overrides."),
        "backups": Section(BACKUPS, doc="Backups. A change restarts nothing."),
        "apiserver": Section(
            {"enabled": enabled, "port": port.about("A change restarts all three components."), **COMPONENT},
            doc="kube-apiserver.",
        ),
        "controller_manager": Section(CONTROLLER, doc="kube-controller-manager."),
        "scheduler": Section({**CONTROLLER, "config": SCHEDULER_CONFIG}, doc="kube-scheduler."),
        "etcd": Section(ETCD, doc="A managed etcd, or your own."),
        "unit": UNIT.about("systemd options of all components. A list is one line for each entry. A change restarts them all."),
        "encryption": compounds.encryption.about(
            "The `resources` of an EncryptionConfiguration, with only the names of keys: the master creates them. A key cannot "
            "be renamed. A change restarts the API server."
        ),
        "pki": Section(PKI, doc="Certificates. The master keeps them, and gives each minion its own."),
        "admin": Section(ADMIN, doc="The operator's kubeconfig on the master, with mode 0600."),
        "worker": Section({"files": WORKER_FILES}, doc="What `k8s_rollout.worker` creates, beside the CAs and a certificate."),
        "objects": Table(
            compounds.kubernetes_object,
            doc="Objects that the formula keeps in the cluster by server-side apply. It leaves other fields alone, but a list "
            "must have as many items as here. `null` stops that, and deletes nothing.",
        ),
    }
)
