"""This module writes a short-lived kubeconfig for a user. It needs no controller, as the API servers already trust the CA."""

import os
import re
import shlex
from collections.abc import Iterator
from dataclasses import dataclass

import yaml

from k8s_core.errors import FormulaError, suppress
from k8s_core.master.engine.step import Run, Step
from k8s_core.master.pki import admin, rotation
from k8s_core.master.state import login
from k8s_core.model.config import schema
from k8s_core.model.config.derive import certificates
from k8s_core.model.config.types import Config
from k8s_core.model.runs import record
from k8s_core.model.runs.request import User
from k8s_core.model.runs.result import Result
from k8s_core.model.util import clock
from k8s_core.system import files
from k8s_core.system.pki import kubeconfig as kubeconfigs

# A user's name is also that of the file. Commas and outer spaces would split or vanish in the headers of a front proxy.
USER = re.compile(r"\w[\w@.:+-]*", re.ASCII)
GROUP = re.compile(r"\w[\w@.:+/ -]*(?<! )", re.ASCII)


@dataclass(frozen=True)
class WriteUserKubeconfig(Step):
    """Issues a client certificate for a user, and writes a kubeconfig with it."""

    user: User

    def execute(self, run: Run) -> Result:
        config, user = run.config, self.user
        path = run.request.path or _default_path(run, user.name)
        if os.path.lexists(path) and not _is_replaceable(path, config["cluster"]["name"], user.name):
            raise FormulaError(
                f"{path} exists, and is not a kubeconfig that this command wrote for {user.name}. Use another path=."
            )
        authority = _client_ca(config)
        warnings = _rotation_warnings(config, authority)
        warnings += kubeconfigs.unknown_server(path, config["admin"]["server"]).get("warnings", [])
        text, certificate = admin.for_user(config, user, authority)
        expires = clock.timestamp(certificate.not_valid_after_utc.timestamp())
        holder = f"{user.name} (groups: {', '.join(user.groups)})" if user.groups else user.name
        if run.test:
            message = f"{path} would be written for {holder}, valid until {expires}."
            return Result(message, run.changed, {path: "would be written"}, warnings, summary=message)
        kubeconfigs.write(path, text)
        issued: record.KubeconfigRecord = {
            "user": user.name, "groups": [*user.groups], "expires": expires, "serial": f"{certificate.serial_number:X}",
            "authority": authority, "path": path, "issued_by": login.name(),
        }  # fmt: skip
        message = f"Wrote {path} for {holder}, valid until {expires}."
        advice = (
            "It cannot be revoked, and has only the rights that RBAC grants, for example:\n"
            f"  kubectl create clusterrolebinding {shlex.quote(user.name)}-view "
            f"--clusterrole=view --user={shlex.quote(user.name)}"
        )
        return Result(
            message, run.changed, {path: "written"}, warnings, summary=f"{message}\n{advice}", fields={"kubeconfig": issued}
        )


def _default_path(run: Run, user: str) -> str:
    """
    Return the default path of a user's kubeconfig, in the master's cache directory.

    The file has a private key. So it belongs neither in the directory of records, which log collectors read, nor in the PKI
    directory, which backups include.
    """
    return os.path.join(run.declaration.opts["cachedir"], schema.PILLAR, run.request.cluster or "", "kubeconfigs", user)


def name_errors(config: Config, user: User) -> Iterator[str]:
    """Yield an error for each user or group name that is reserved or malformed."""
    clients = [row for row in config["pki"]["certificates"] if row["minion"] and row["authority"] in ("kubernetes", "signer")]
    # With brought certificates there are no rows, but RBAC still knows the API server by this name.
    reserved = {"kube-apiserver-kubelet-client", schema.FORMULA, admin.EMERGENCY_USER, config["admin"]["user"]}
    reserved |= {row["common_name"] for row in clients if "clientAuth" in row["usage"]}
    names = [
        ("user", user.name, USER, "@ . : + - _"),
        *(("groups", name, GROUP, "@ . : + - _ / or spaces") for name in user.groups),
    ]
    for argument, name, pattern, punctuation in names:
        if name.strip().lower() == "system:masters":
            yield (
                f"{argument}: system:masters bypasses RBAC, so nobody could take its rights away. Bind a group of your own to "
                "cluster-admin. If RBAC is lost, run `salt-run k8s_rollout.emergency_kubeconfig`."
            )
        elif name.strip().lower().startswith("system:") or (argument == "user" and name in reserved):
            yield f"{argument}: {name!r} is reserved for Kubernetes or this formula, whose rights it would get. Use another name."
        elif not pattern.fullmatch(name) or len(name) > certificates.LONGEST_NAME:
            yield (
                f"{argument}: expected up to {certificates.LONGEST_NAME} ASCII letters and digits, with {punctuation} between "
                f"them, got {name!r}."
            )


def _client_ca(config: Config) -> str:
    """Return the CA that signs: the cluster's, or the CSR signer if the master lacks that key."""
    trusted = certificates.of_row(config, config["apiserver"]["files"].get("client-ca.crt", {}))
    for name in ("kubernetes", "signer"):
        if config["pki"]["authorities"][name]["managed"] and f"{name}-ca.crt" in trusted:
            return name
    raise FormulaError(
        "This master has no key for any CA that the API servers trust for clients. Have your CA sign a client certificate with "
        "the user as CN and each group as O."
    )


def _rotation_warnings(config: Config, authority: str) -> list[str]:
    """
    Return a warning if an unfinished CA rotation will invalidate the new kubeconfig.

    The kubeconfig works during a rotation with overlap, because a CA signs only once all API servers trust it. Raises
    FormulaError during a rotation without overlap.
    """
    directory = config["pki"]["directory"]
    rotations = rotation.status(directory)
    for name in rotation.exchanged(directory):
        if name in (authority, "kubernetes"):
            raise FormulaError(f"{rotations[name]} Then run this again.")
    if authority in rotations and authority not in rotation.signing(directory):
        return [f"The {authority} CA is being rotated. This kubeconfig stops working when the rotation ends: make another then."]
    return []


def _is_replaceable(path: str, cluster: str, user: str) -> bool:
    """
    Tell whether a file may be overwritten, because it has only this user's certificate for this cluster.

    An overwritten file keeps its owner, so it must also belong to the account that runs this command.
    """
    if os.path.islink(path) or not os.path.isfile(path) or os.stat(path).st_uid != os.geteuid():
        return False
    with suppress(yaml.YAMLError, LookupError, TypeError):
        document = yaml.safe_load(files.text(path))
        names = [[entry["name"] for entry in document[section]] for section in ("clusters", "contexts", "users")]
        return names == [[cluster], [cluster], [user]] and "client-key-data" in document["users"][0]["user"]
    return False
