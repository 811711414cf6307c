"""Let the real kubelet, kube-proxy and containerd read a generation's files, without privileges, network or a writable disk."""

import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterable, Iterator, Mapping

from k8s_core.errors import FormulaError, describe
from k8s_core.machine.kubelet import containerd, layout
from k8s_core.model.config import masking, node_schema
from k8s_core.model.config.node_schema import KUBELET, PROXY
from k8s_core.model.nodes import node_check, node_files
from k8s_core.model.nodes.node_check import Complaint
from k8s_core.model.pki import pem
from k8s_core.system import confined, files, run

# With these, each program exits once it has validated its configuration.
EXIT_FLAGS = {KUBELET: "--lock-file=/nonexistent/lock", PROXY: "--write-config-to=/dev/null"}
SCRATCH = "/run/.nodecheck-"
LONGEST = 400  # characters of a complaint


def complaints(texts: Mapping[str, str]) -> list[Complaint]:
    """Return what the programs have against these files."""
    names = [f"{program}.yaml" for program in EXIT_FLAGS if f"{program}.service" in texts]
    result, good, secrets = list[Complaint](), layout.read("good"), node_files.secrets(texts)
    for leftover in files.orphans(f"{SCRATCH}*"):
        shutil.rmtree(leftover, ignore_errors=True)
    with tempfile.TemporaryDirectory(prefix=f"{SCRATCH}{os.getpid()}-") as scratch:
        for name, text in (item for item in texts.items() if "@" not in item[0]):
            files.write(f"{scratch}/{name}", text, "0644")
        os.chown(scratch, *run.NOBODY)
        for name in [*names, node_schema.RUNTIME_CONFIG] if node_schema.RUNTIME_CONFIG in texts else names:
            try:
                result += _ask(name, texts, scratch)
            except (FormulaError, ValueError, subprocess.SubprocessError) as exc:
                result.append(node_check.complaint("unchecked", name, (), describe(exc)))
    result += _authorities(texts, good)
    for entry in result:
        entry["text"] = str(masking.redact(entry["text"].replace(f"{scratch}/", ""), secrets))[:LONGEST]
        if entry["verdict"] == "unknown" and node_schema.MANIFEST in good:
            entry["is_new"] = not node_check.has_field(good, entry["file"], entry["path"])
    return result


def _authorities(texts: Mapping[str, str], good: Mapping[str, str]) -> Iterator[Complaint]:
    """Yield each CA file that containerd cannot use. It opens one only for a pull, which then fails without a fallback."""
    former = node_check.authority_paths(good)
    for path in sorted(node_check.authority_paths(texts)):
        if not pem.is_file(files.text(path)):
            content = "is a directory" if os.path.isdir(path) else "has no certificate in PEM"
            fault = content if os.path.exists(path) else "is missing"
            text = f"{path}, a `ca` in `registries`, {fault} on this node, so each pull that needs it fails"
            yield node_check.complaint("unchecked" if path in former else "invalid", node_schema.RUNTIME_CONFIG, (), text)


def _ask(name: str, texts: Mapping[str, str], scratch: str) -> Iterable[Complaint]:
    if name == node_schema.RUNTIME_CONFIG:
        result = confined.run([containerd.program(texts), f"--config={scratch}/{name}", "config", "dump"])
        return node_check.of_containerd(texts[name], result["status"], result["output"])
    program, command = name.removesuffix(".yaml"), []
    for word in node_check.arguments(texts[f"{program}.service"]):
        is_ours = (file := word.rpartition(f"{layout.CONFIG}/")[2]) in texts
        command.append(word.replace(layout.place(file), f"{scratch}/{file}") if is_ours else word)
    result = confined.run([*command, EXIT_FLAGS[program]])
    is_complete = not node_check.VARIABLE.search(" ".join(node_schema.COMMAND.findall(texts[f"{program}.service"])))
    return node_check.of_kubernetes(name, texts.get(name, ""), result["status"], result["output"], is_complete)
