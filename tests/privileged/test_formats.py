"""The real systemd and rclone read the text that the formula's writers were given."""

import json
import os
import re
import subprocess

import pytest
from hypothesis import example, given, settings

from k8s_core.model.formats import rclone, systemd
from tests.support.texts import SEEDED, SYNTAX, batches, output, texts


@pytest.fixture(scope="module")
def loaded(tmp_path_factory):
    """Return a function: systemd's dump of a service with these options."""
    path = tmp_path_factory.mktemp("units") / "text.service"

    def dump(*options):
        path.write_bytes(
            systemd.unit("A test.", {"Service": [("Type", "oneshot"), *options, ("ExecStart", "/bin/true")]}).encode()
        )
        environment = {**os.environ, "SYSTEMD_LOG_LEVEL": "debug"}
        return output("systemd-analyze", "verify", "--man=no", path, env=environment, stderr=subprocess.DEVNULL)

    return dump


@settings(SEEDED, max_examples=8)
@given(batches(texts()))
@example(SYNTAX)
def test_systemd_reads_each_variable(loaded, values):
    variables = [f"LITERAL{number}={value}" for number, value in enumerate(values)]
    plain = [f"WORD{number}={value.replace('%', '')}" for number, value in enumerate(values)]
    dump = loaded(*(("Environment", word) for word in [*map(systemd.literal, variables), *map(systemd.word, plain)]))
    assert "".join(f"\t\tEnvironment: {variable}\n" for variable in [*variables, *plain]) in dump


@settings(SEEDED, max_examples=8)
@given(batches(texts(without="/\n\r", max_size=20)))
@example([part for part in SYNTAX if not {*part} & {*"/\n\r"}])
def test_systemd_reads_each_path(loaded, names):
    paths = [f"/srv/{number}{name}" for number, name in enumerate(names)]
    dump = loaded(
        *(("BindPaths", systemd.bind(path, path)) for path in paths),
        *(("TemporaryFileSystem", systemd.temporary_file_system(path, "mode=1777")) for path in paths),
    )
    for path in paths:
        assert f"BindPaths: {path}:{path}:rbind\n" in dump
        assert f"TemporaryFileSystem: {path}:mode=1777\n" in dump


@settings(SEEDED, max_examples=8)
@given(batches(texts()))
@example([*SYNTAX, ""])
def test_systemd_reads_each_argument(loaded, words):
    line = re.search(r"Command Line: /bin/echo (.*)", loaded(("ExecStart", systemd.command(["/bin/echo", *words]))))[1]
    # The dump has C's escapes within the shell's quotes, and $$ becomes $ only when the command runs.
    escapes = dict(zip("abfnrtv", "\a\b\f\n\r\t\v", strict=True))
    arguments = [
        re.sub(
            r"\\([0-7]{3}|.)",
            lambda match: chr(int(match[1], 8)) if match[1].isdigit() else escapes.get(match[1], match[1]),
            word,
        )
        for word in (quoted or plain for quoted, plain in re.findall(r'"((?:\\.|[^"\\])*)"|([^ ]+)', line))
    ]
    assert arguments == [word.replace("$", "$$") for word in words]


@settings(SEEDED, max_examples=8)
@given(batches(texts(without="\n\r").filter(lambda text: "%(" not in text)))
@example(["`a`", "`", '"""a"""', " a ", "a # b", "a ; b"])
def test_rclone_reads_each_option(tmp_path_factory, values):
    options = {"type": "sftp", **{f"option{number}": value for number, value in enumerate(values)}}
    path = tmp_path_factory.mktemp("rclone") / "rclone.conf"
    path.write_bytes(rclone.config({"remote": options}).encode())
    assert json.loads(output("rclone", f"--config={path}", "config", "dump")) == {"remote": options}
