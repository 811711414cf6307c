"""This module chooses the objects to extract from a backup: the selected ones, and their dependencies that the cluster lacks."""

import collections
import itertools
from collections.abc import Callable, Iterable, Iterator, Sequence

from k8s_core.errors import ConfigError
from k8s_core.model.backups import manifests, resources
from k8s_core.model.backups.resources import Object, Resource, Selection
from k8s_core.model.util import messages

NAMESPACES, VOLUMES, CLAIMS = "namespaces", "persistentvolumes", "persistentvolumeclaims"
DEFINITIONS = "customresourcedefinitions.apiextensions.k8s.io"
EVENTS = "events.events.k8s.io"  # the same objects as the core group's
NAMED = 5  # the most objects that a note names
Read = Callable[[Resource, str, str], Iterable[Object]]  # from the backup, by namespace and name; "" for any
Live = Callable[[Resource, str], Object | None]  # an object of the cluster, by [NAMESPACE/]NAME: {} if absent, None if unknown

# The notes for the operator. Each is printed with the names that it concerns.
AMBIGUOUS = "The kind also matches these resources, which were not extracted"
UNMATCHED = "The backup has nothing for"
CONTENT = "To get the content of a namespace too, use namespace= instead of name="
TERMINATING = "Still being deleted in the cluster, so wait until they are gone"
UNKNOWN = "The cluster did not respond, so these are included although it may have newer ones"
TWICE = "The first apply may report `no matches for kind`, so the command applies again once these are served"
DEFINED = "These CustomResourceDefinitions are left out, as the cluster has them"
EMPTY_VOLUME = "These claims get new, EMPTY volumes, as theirs were deleted"
UNBOUND = "The cluster did not respond. If these claims stay Pending, extract them again once it does"
TAKEN = "These claims will stay Pending, as their volumes have been given to other claims"
REPLACED = "These claims are left out, as the cluster has them with other volumes. Delete them there, and extract them again"
UNSERVED = "Stored in a version that is not served, so convert them before you apply them"
NEW_TOKEN = "The cluster issues new tokens for"  # noqa: S105 (a sentence)
HELM = "kubectl will own fields of these Helm releases. If `helm upgrade` reports conflicts, add --force-conflicts"
APPLIED = "kubectl will own fields of these managers, so their next server-side apply may need --force-conflicts"
ORPHANED = "If these are created again, they have no owner until their Kubernetes controller claims them"
MANAGED = "sealedsecrets.bitnami.com/managed"
SEALED = f"If these Secrets are created again, Sealed Secrets does not update them until you annotate them with {MANAGED}=true"
IN_FULL = (HELM, SEALED)  # the operator has to act on each name, and the file does not tell which


class Extraction:
    """Turns the selected objects of a backup into manifests. Iterating over ``manifests()`` fills ``omitted`` and ``notes``."""

    def __init__(self, selection: Selection, served: Sequence[Resource], read: Read, live: Live) -> None:
        self._selection, self._served, self._read, self._live = selection, served, read, live
        self._by_name = {resource.name: resource for resource in served}
        self._selecting: set[tuple[str, str]] = set()
        self._taken: set[tuple[str, str]] = set()  # resource and name of cluster-scoped objects
        self._freed: set[str] = set()  # volumes
        self._claims: dict[str, str] = {}  # NAMESPACE/NAME by volume
        self._needed: dict[tuple[str, str], None] = {}
        self._subjects: dict[str, list[str]] = collections.defaultdict(list)  # by note
        self.omitted: dict[str, collections.Counter[str]] = collections.defaultdict(collections.Counter)  # by reason and resource

    @property
    def notes(self) -> list[str]:
        return [
            f"{note}: {messages.some(dict.fromkeys(subjects), len(subjects) if note in IN_FULL else NAMED)}."
            for note, subjects in self._subjects.items()
        ]

    @property
    def definitions(self) -> list[str]:
        """Return the CustomResourceDefinitions that must be served before all objects can be applied."""
        return self._subjects.get(TWICE, [])

    @property
    def reclaimed(self) -> list[str]:
        """Return the claims whose volumes the manifests free, as NAMESPACE/NAME."""
        return [claim for volume, claim in self._claims.items() if volume in self._freed]

    def manifests(self) -> Iterator[Object]:
        """
        Yield the manifests of the selected objects and of their dependencies.

        Raises FormulaError for a kind that the backup does not have.
        """
        matched: set[str] = set()
        for resource, is_explicit in self._resources().items():
            for stored in self._matches(resource):
                metadata = stored["metadata"]
                namespace = metadata["name"] if resource.name == NAMESPACES else metadata.get("namespace")
                matched |= {f"namespace={namespace}", f"name={metadata['name']}"} & {*self._wanted()}
                if resource.name == "services" and stored["spec"].get("selector"):
                    self._selecting.add((namespace, metadata["name"]))
                if not is_explicit and (reason := manifests.omission(resource, stored, self._selecting)):
                    self.omitted[reason.value][resource.name] += 1
                else:
                    yield from self._take(resource, stored)
        for key in [*self._needed]:
            yield from self._take_if_missing(self._by_name[key[0]], key[1])
        if matched and (unmatched := [word for word in self._wanted() if word not in matched]):
            self._subjects[UNMATCHED] += unmatched

    def _wanted(self) -> list[str]:
        selection = self._selection
        return [*(f"namespace={name}" for name in selection.namespaces), *(f"name={name}" for name in selection.names)]

    def _resources(self) -> dict[Resource, bool]:
        """Map the resources to read, Services before Endpoints, to whether the operator has named each of them explicitly."""
        selection, chosen = self._selection, dict[Resource, bool]()
        for word in selection.kinds:
            if candidates := resources.named(word, self._served):
                chosen[candidates[0]] = True
                if others := [resource.name for resource in candidates[1:] if resource.name != EVENTS]:
                    self._subjects[AMBIGUOUS] += others
            else:
                chosen = dict.fromkeys(resources.in_category(word, self._served), False) | chosen
        if not selection.kinds:
            for resource in self._served:
                is_within = resource.namespaced or resource.name == NAMESPACES and not selection.names
                if resource.name != EVENTS and (is_within or not selection.namespaces):
                    chosen[resource] = False
        return dict(sorted(chosen.items(), key=lambda entry: manifests.rank(entry[0].kind)))

    def _matches(self, resource: Resource) -> Iterator[Object]:
        """Yield the selected objects of a resource. As with kubectl, a namespace does not restrict cluster-scoped kinds."""
        namespaces = self._selection.namespaces if resource.namespaced else ()
        names = self._selection.names or (self._selection.namespaces if resource.name == NAMESPACES else ())
        for namespace, name in itertools.product(namespaces or [""], names or [""]):
            yield from self._read(resource, namespace, name)

    def _take(self, resource: Resource, stored: Object) -> Iterator[Object]:
        """Yield an object's manifest, after that of its volume if needed, and record its dependencies and notes."""
        manifest, metadata = manifests.clean(resource, stored), stored["metadata"]
        label = "/".join(filter(None, (metadata.get("namespace"), metadata["name"])))
        if resource.namespaced:
            self._needed[NAMESPACES, metadata["namespace"]] = None
        else:
            self._taken.add((resource.name, label))
        if resource.custom:
            self._needed[DEFINITIONS, resource.name] = None
            if stored["apiVersion"].rpartition("/")[2] not in resource.versions:
                self._subjects[UNSERVED].append(f"{resource.name} {label}")
        elif resource.name == NAMESPACES and self._selection.names:
            self._subjects[CONTENT].append(label)
        elif resource.name == "secrets" and stored.get("type") == manifests.TOKEN:
            self._subjects[NEW_TOKEN].append(label)
        elif resource.name == VOLUMES and self._is_released(self._live(resource, label), stored):
            manifest["spec"]["claimRef"] |= {"uid": None, "resourceVersion": None}  # kubectl removes them, which frees the volume
            self._freed.add(label)
        elif resource.name == CLAIMS and manifest["spec"].get("volumeName"):
            claim = self._live(resource, label)
            if claim and not _is_deleted(claim) and claim["spec"].get("volumeName") not in (None, manifest["spec"]["volumeName"]):
                self._subjects[REPLACED].append(label)  # that field cannot be changed
                return
            if claim and _is_deleted(claim):
                self._subjects[TERMINATING].append(f"{resource.kind} {label}")
            self._claims[manifest["spec"]["volumeName"]] = label
            yield from self._take_volume(manifest, label)
        self._note_managers(resource, stored, label)
        yield manifest

    def _note_managers(self, resource: Resource, stored: Object, label: str) -> None:
        """Note who managed an object, because its manifest has neither field managers nor owners."""
        metadata = stored["metadata"]
        annotations = metadata.get("annotations") or {}
        for manager in manifests.appliers(stored):
            if manager == "helm" and (release := annotations.get("meta.helm.sh/release-name")):
                namespace = annotations.get("meta.helm.sh/release-namespace")
                self._subjects[HELM].append(f"{namespace}/{release}" if namespace else release)
            elif manager != "kubectl":  # which takes over its own fields without a conflict
                self._subjects[APPLIED].append(manager)
        owners = [owner["kind"] for owner in metadata.get("ownerReferences") or ()]
        if resource.name == "secrets" and "SealedSecret" in owners:
            if annotations.get(MANAGED) != "true":
                self._subjects[SEALED].append(label)
        elif owners:
            self._subjects[ORPHANED].append(f"{resource.kind} {label} ({owners[0]})")

    def _take_volume(self, claim: Object, label: str) -> Iterator[Object]:
        """Take the volume of a claim if it has to be created or freed. If its storage is gone, the claim asks for a new one."""
        resource, name = self._by_name[VOLUMES], claim["spec"]["volumeName"]
        for volume in () if (VOLUMES, name) in self._taken else self._read(resource, "", name):
            live = self._live(resource, name)
            is_free = live == {} or self._is_released(live, volume)
            # A released volume whose storage was not deleted yet can still be saved.
            is_doomed = is_free and (not live or live.get("status", {}).get("phase") == "Bound")
            if is_doomed and (live or volume)["spec"].get("persistentVolumeReclaimPolicy") == "Delete":
                del claim["spec"]["volumeName"]
                self._subjects[EMPTY_VOLUME].append(label)
            elif is_free or live is None:
                yield from self._take(resource, volume)
            if live is None:
                self._subjects[UNBOUND].append(label)
            elif live and _claim_of(live) not in ("", label):
                self._subjects[TAKEN].append(label)

    def _is_released(self, live: Object | None, volume: Object) -> bool:
        """Tell whether a volume of the cluster is reserved for its claim in the backup, which is deleted or being deleted."""
        if not live or not _claim_of(live) or _claim_of(live) != _claim_of(volume):
            return False
        if live.get("status", {}).get("phase") in ("Released", "Failed"):
            return True
        claim = _claim_of(live)
        owners = self._live(self._by_name[CLAIMS], claim), self._live(self._by_name[NAMESPACES], claim.partition("/")[0])
        return any(owner is not None and _is_deleted(owner) for owner in owners)

    def _take_if_missing(self, resource: Resource, name: str) -> Iterator[Object]:
        """
        Yield the manifest of a Namespace or CustomResourceDefinition that other objects need, unless the cluster has it.

        Otherwise an old definition from the backup would replace a newer one, for all namespaces.
        """
        live, is_taken = self._live(resource, name), (resource.name, name) in self._taken
        is_missing = live is None or _is_deleted(live)
        if live and is_missing:
            self._subjects[TERMINATING].append(f"{resource.kind} {name}")
        if live is None and not is_taken:
            self._subjects[UNKNOWN].append(f"{resource.kind} {name}")
        if resource.name == DEFINITIONS and live is not None and (is_missing or not is_taken):
            self._subjects[TWICE if is_missing else DEFINED].append(name)
        if is_missing and not is_taken:
            for stored in self._read(resource, "", name):
                self._note_managers(resource, stored, name)
                yield manifests.clean(resource, stored)


def validate(selection: Selection) -> None:
    """Raise ConfigError for a selection that can match nothing, whatever the backup."""
    if selection == Selection():
        raise ConfigError(["Name what to extract: namespace=, kind= or name=."])
    for argument, words in (("namespace", selection.namespaces), ("kind", selection.kinds), ("name", selection.names)):
        for word in words:
            if argument != "name" and len(word.split()) > 1:  # the name of a Role may have spaces
                raise ConfigError([f"{argument}: separate the names with commas: {argument}={','.join(' '.join(words).split())}"])
            if word in (".", "..") or {*word} & {*"/%*"}:
                raise ConfigError([f"{argument}: expected exact names, as in namespace=shop kind=secret name=db, got {word!r}."])


def _is_deleted(live: Object) -> bool:
    return not live or "deletionTimestamp" in live["metadata"]


def _claim_of(volume: Object) -> str:
    """Return NAMESPACE/NAME of the claim for which a volume is reserved; "" for none."""
    reference = volume["spec"].get("claimRef")
    return f"{reference.get('namespace')}/{reference.get('name')}" if reference else ""
