"""This module has what is known of Kubernetes' kinds without an API server. A test compares it with a real one."""

import re
from typing import NamedTuple

CRD = "CustomResourceDefinition"
WORKLOADS = ("Pod", "ReplicationController", "ReplicaSet", "Deployment", "StatefulSet", "DaemonSet", "Job", "CronJob")
ADMISSION = ("MutatingWebhookConfiguration", "ValidatingWebhookConfiguration")
WEBHOOKS = (*ADMISSION, "APIService")
OWN_NAMESPACES = ("default", "kube-system", "kube-public", "kube-node-lease")
# The API server's own groups, each with its cluster-wide kinds. Other groups that end in .k8s.io come from CRDs.
BUILT_IN: dict[str, tuple[str, ...]] = {
    "": ("ComponentStatus", "Namespace", "Node", "PersistentVolume"),
    "admissionregistration.k8s.io": (
        *ADMISSION,
        "MutatingAdmissionPolicy",
        "MutatingAdmissionPolicyBinding",
        "ValidatingAdmissionPolicy",
        "ValidatingAdmissionPolicyBinding",
    ),
    "apiextensions.k8s.io": (CRD,),
    "apiregistration.k8s.io": ("APIService",),
    "apps": (),
    "authentication.k8s.io": ("SelfSubjectReview", "TokenReview"),
    "authorization.k8s.io": ("SelfSubjectAccessReview", "SelfSubjectRulesReview", "SubjectAccessReview"),
    "autoscaling": (),
    "batch": (),
    "certificates.k8s.io": ("CertificateSigningRequest", "ClusterTrustBundle"),
    "coordination.k8s.io": (),
    "discovery.k8s.io": (),
    "events.k8s.io": (),
    "extensions": (),
    "flowcontrol.apiserver.k8s.io": ("FlowSchema", "PriorityLevelConfiguration"),
    "internal.apiserver.k8s.io": ("StorageVersion",),
    "networking.k8s.io": ("IngressClass", "IPAddress", "ServiceCIDR"),
    "node.k8s.io": ("RuntimeClass",),
    "policy": (),
    "rbac.authorization.k8s.io": ("ClusterRole", "ClusterRoleBinding"),
    "resource.k8s.io": ("DeviceClass", "DeviceTaintRule", "ResourcePoolStatusRequest", "ResourceSlice"),
    "scheduling.k8s.io": ("PriorityClass",),
    "storage.k8s.io": ("CSIDriver", "CSINode", "StorageClass", "VolumeAttachment", "VolumeAttributesClass"),
    "storagemigration.k8s.io": ("StorageVersionMigration",),
}
SOUNDS_CLUSTER_WIDE = re.compile(r"(Cluster|Global)[A-Z]\w*|\w+Class|\w*Clusterwide\w+")


class ObjectIdentity(NamedTuple):
    """Names an object, whatever its API version."""

    group: str
    kind: str
    namespace: str  # "" if the kind has none
    name: str

    @classmethod
    def parse(cls, text: str) -> "ObjectIdentity":
        return cls(*text.split("/", 3))

    def __str__(self) -> str:
        return "/".join(self)

    @property
    def label(self) -> str:
        return f"{self.kind} {self.namespace}/{self.name}" if self.namespace else f"{self.kind} {self.name}"

    @property
    def argument(self) -> str:
        """Return the object as kubectl names it, without its namespace."""
        return f"{self.kind.lower()}{'.' if self.group else ''}{self.group}/{self.name}"
