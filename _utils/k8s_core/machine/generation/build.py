"""
Build a component's generation in memory, and name it by its digest.

A component has references, never secrets. Nothing here returns the content of a secret file to an operator.
"""

import contextlib
import grp
import json
import os
import re
import shutil
import tempfile
from collections.abc import Iterator

from salt.exceptions import CommandExecutionError

from k8s_core.errors import FormulaError, NotYetAvailable, suppress
from k8s_core.machine.generation import adoption, disk, enforcement, forecast, script
from k8s_core.machine.generation.disk import Files, GenerationFile
from k8s_core.model.config import sections
from k8s_core.model.config.derive import pod_security
from k8s_core.model.config.parse import fields
from k8s_core.model.config.types import Component, Components
from k8s_core.model.formats import go_yaml
from k8s_core.model.keys import configuration
from k8s_core.model.pki import pem
from k8s_core.model.pki.contents import checked, public_part
from k8s_core.model.util import encoding, messages
from k8s_core.system import checksums, deployed, files, run, salt_minion
from k8s_core.system.pki import kubeconfig

DRAFT = "/run/kubernetes-controller-draft"
DIRECTORY_MODE = 0o750
NO_TEXT = "missing, or not a text."


def digest(component: Component) -> str:
    """Return the declared digest. Raises FormulaError for a missing key or file; NotYetAvailable if a step creates it."""
    return disk.digest_of(contents(component))


def draft(component: Component) -> str:
    """
    Write the declared generation to a directory on /run that only root and the component's group may enter; return its path.

    The files refer to each other in that directory, not below ``live``, so they can be tried before they are prepared. The caller
    removes the directory, and ``sweep_drafts`` those that a killed run left.
    """
    files, directory, group = contents(component), None, group_id(component)
    sweep_drafts()
    try:
        directory = tempfile.mkdtemp(prefix=f"{DRAFT}-{os.getpid()}-")
        os.chown(directory, 0, group)
        os.chmod(directory, DIRECTORY_MODE)
        for name, entry in files.items():
            text = entry.text.replace(f"{component['home']}/live/", f"{directory}/")
            handle = os.open(os.path.join(directory, name), os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
            os.fchown(handle, 0, group)
            os.fchmod(handle, 0o640)
            with os.fdopen(handle, "w", encoding="utf-8") as file:
                file.write(text)
    except OSError as exc:
        if directory:  # keys may be in it
            shutil.rmtree(directory, ignore_errors=True)
        raise FormulaError(
            f"{directory or DRAFT}: {exc.strerror}. {component['name']} is drafted there for its checks. Free up space in "
            f"{os.path.dirname(DRAFT)}."
        ) from exc
    return directory


def group_id(component: Component) -> int:
    """Return the ID of the component's group, or that of nobody until the group exists."""
    with suppress(KeyError):
        return grp.getgrnam(component["group"]).gr_gid
    return run.NOBODY.group


def sweep_drafts() -> None:
    """Remove the drafts of processes that are gone: a killed run leaves declared files, keys among them."""
    for path in files.orphans(f"{DRAFT}-*"):
        shutil.rmtree(path, ignore_errors=True)


def contents(component: Component) -> Files:
    """Return the files of the declared generation."""
    files = {
        "start": _entry(component, script.start_script(component, _checksum(component)), "0750"),
        "unit": _entry(component, script.unit_text(component["unit"]), "0644"),
    }
    for name, file in component["files"].items():
        files.update(_file(component, name, file))
    return files


def available(component: Component) -> Files:
    """Return the declared files, without those that the pillar lacks. They need no binary."""
    files: Files = {}
    for name, file in component["files"].items():
        with suppress(CommandExecutionError):
            files.update(_file(component, name, file))
    return files


def as_prepared(component: Component, name: str | None) -> Files:
    """Read a generation. If only owners and modes have changed, it has the original ones, which the digest in its name covers."""
    if not name:
        return {}
    present = disk.read(os.path.join(component["home"], "generations", name))
    if not present or disk.is_intact(present, name):
        return present
    groups = {*re.findall(r"^Group=(.*)$", disk.text_of(present, "unit"), re.M), component["group"]}
    modes = {file: _mode(component, file) for file in present}
    for group in groups:
        original = {file: entry._replace(user="root", group=group, mode=modes[file]) for file, entry in present.items()}
        if disk.is_intact(original, name):
            return original
    return present


def _checksum(component: Component) -> str:
    try:
        return forecast.checksum(component) if forecast.absent(component) else checksums.checksum(component["binary"])
    except CommandExecutionError as exc:
        if component["binary_managed"] and not os.path.lexists(component["binary"]):
            message = f"{component['name']} {component['release']} has to be downloaded first"
            raise NotYetAvailable(message if component["job"].test else str(exc)) from exc
        raise


def _entry(component: Component, text: str, mode: str) -> GenerationFile:
    return GenerationFile(text, mode, "root", component["group"], secret=any(mark in text for mark in disk.SECRET_MARKS))


def _file(component: Component, name: str, file: sections.DeclaredFile) -> Files:
    """Return the entries for one declared file: four for a kubeconfig that refers to paths, otherwise one."""
    mode = file.get("mode", "0640")
    references = _made_of(file)
    if replaced := forecast.texts(component, name, references):
        return {part: _entry(component, text, mode) for part, text in replaced.items()}
    if name in adoption.SIGNER and (signer := adoption.signer(component)):
        return {name: _entry(component, signer[name], mode)}
    if "pki" in file:
        text = "".join(_material(component, reference) for reference in file["pki"])
        if "fits" in file:
            text = pem.fitting(text, _material(component, file["fits"]))
        return {name: _entry(component, forecast.marked_if_pending(component, references, text), mode)}
    if "kubeconfig" in file:
        return _kubeconfig(component, name, file["kubeconfig"], mode)
    if "encryption" in file:
        document = configuration.document(
            file["encryption"], lambda key: forecast.secret(component, key) or _material(component, key).strip()
        )
        text = _yaml(document)
    elif "pod_security" in file:
        text = _yaml(pod_security.document(enforcement.default_level(component) == pod_security.BASELINE))
    elif "yaml" in file:
        text = _yaml(file["yaml"])
    elif "pillar" in file:
        content = _pillar(component, file["pillar"])
        if content is None:
            raise FormulaError(f"pillar {file['pillar']}: {NO_TEXT}")
        content = public_part(name, content) if name.endswith("ca.crt") else content  # pods get the controller manager's
        return {name: _entry(component, content, mode)._replace(secret=True)}
    else:
        text = file["text"]
    return {name: _entry(component, text, mode)}


def _made_of(file: sections.DeclaredFile) -> list[str]:
    """Return the material that a certificate, a key or a kubeconfig consists of; [] for other files."""
    if "kubeconfig" in file:
        config = file["kubeconfig"]
        return [*config["authority"], config["certificate"], config["key"]]
    return [*file.get("pki", []), *filter(None, [file.get("fits")])]


def _yaml(document: object) -> str:
    """Return a document as YAML, sorted; arguments of states arrive with dictionaries of Salt's own kind."""
    return go_yaml.dump(json.loads(json.dumps(document)))


def _kubeconfig(component: Component, name: str, config: sections.Kubeconfig, mode: str) -> Files:
    material = {
        "authority": "".join(_material(component, reference) for reference in config["authority"]),
        "certificate": _material(component, config["certificate"]),
        "key": _material(component, config["key"]),
    }
    beside, embed = {}, config.get("embed", True)
    if not embed:
        beside = {f"{name}.{part}": _entry(component, text, mode) for part, text in material.items()}
        material = {part: f"{component['home']}/live/{name}.{part}" for part in material}
    text = kubeconfig.render(config["server"], config.get("cluster", "kubernetes"), config["user"], **material, embed=embed)
    return {name: _entry(component, text, mode), **beside}


def _material(component: Component, reference: str) -> str:
    """Return a piece of certificate material with exactly one line break at its end."""
    pki = component["pki"]
    name = pki["files"].get(reference, reference)
    text = _pillar(component, f"{pki['pillar']}:{name}")
    if text is None:
        renamed = f" ({reference} by kubernetes_controller:pki:files)" if name != reference else ""
        raise NotYetAvailable(
            f"pillar {pki['pillar']}:{name}{renamed} is missing, {component['name']} needs it. "
            f"{messages.make_pki(masterless=not component['job'].has_master)} If "
            f"it is a file of your own, first put it into {pki['directory']}/brought/ (docs/files.md)."
        )
    return public_part(reference, text).strip() + "\n"  # one file of the share may be both a certificate and its key


def _pillar(component: Component, reference: str) -> str | None:
    """Return the text under a key of the pillar; None if there is nothing."""
    share, _, name = reference.partition(":")
    if share == component["pki"]["pillar"]:
        alone = {share: {name: fields.value_at(component["job"].pillar, share, name)}}  # or each file would open all others
        value = salt_minion.opened(component["job"], alone)[share][name]
    else:
        value = deployed.referenced(component["job"], reference, component["name"])
    if isinstance(value, (bytes, str)):
        try:
            return checked(encoding.decode(encoding.migrated(value) if share == component["pki"]["pillar"] else value))
        except FormulaError as exc:
            raise FormulaError(f"pillar {reference}: {exc}.") from None
    if value is None:
        return None
    raise FormulaError(f"pillar {reference}: {NO_TEXT}")


def _mode(component: Component, file: str) -> str:
    """Return the mode of a file of a generation (what lies beside a kubeconfig has the kubeconfig's)."""
    known: dict[str, sections.DeclaredFile] = {"start": {"mode": "0750"}, "unit": {"mode": "0644"}, **component["files"]}
    return known.get(file, known.get(file.rpartition(".")[0], {})).get("mode", "0640")


@contextlib.contextmanager
def drafted(components: Components) -> Iterator[dict[str, str]]:
    """Yield the directory of each component's ``draft``, by name, and remove them afterwards."""
    directories = {}
    try:
        for name, component in components.items():
            directories[name] = draft(component)
        yield directories
    finally:
        for directory in directories.values():
            shutil.rmtree(directory, ignore_errors=True)
