"""Text survives each writer and the program that reads its format. Go's YAML is in tests/system, and SLS are in tests/render."""

import json
import os
import re
import shlex
import subprocess
from html.parser import HTMLParser

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from k8s_core.model import messages
from k8s_core.model.formats import html, keepalived, prometheus, rclone, shell, systemd
from k8s_core.node.generation import disk

SEEDED = settings(derandomize=True, database=None, deadline=None, max_examples=20)
SYNTAX = [*"\"'`\\$%#!;:=&<>{}[]*~ \t\n\r\x7f\x85\u2028é😀", "%n", "${HOME}", "\\n", '"""', "&amp;", "</p>", " \\\n"]


def texts(without="", **sizes):
    """Any text that an argument of a program can be, and systemd takes for UTF-8."""
    characters = st.characters(exclude_categories=["Cs", "Cn"], exclude_characters="\0" + without)
    syntax = st.sampled_from([part for part in SYNTAX if not {*part} & {*without}])
    return st.lists(syntax | characters, **sizes).map("".join)


def batches(elements):
    return st.lists(elements, min_size=10, max_size=20)


def output(*command, **options):
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, **options).stdout.decode()


@SEEDED
@given(batches(texts()))
def test_sh_reads_each_word(words):
    assert output("sh", "-c", shell.exec_command(["printf", "%s\\0", *words])).split("\0")[:-1] == words


@SEEDED
@given(batches(texts(without="\n")))
def test_flags_are_read_back_from_a_start_script(values):
    flags = {f"flag-{number}": value for number, value in enumerate(values)}
    assert disk.flags_in(disk.with_flags("#!/bin/sh\n" + shell.exec_command(["/bin/true"]), flags)) == flags


def test_an_override_can_be_pasted():
    (argument,) = shlex.split(messages.once({"replace": ["o'neill"]}))
    assert json.loads(argument.removeprefix("pillar=")) == {"kubernetes_controller": {"rollout": {"replace": ["o'neill"]}}}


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


@SEEDED
@given(batches(texts()))
def test_an_environment_file_is_quoted_as_for_the_shell(values):
    values = [f"{value} " for value in values]  # without quotes, only systemd takes ; and & for text
    text = systemd.environment_file({f"V{number}": value for number, value in enumerate(values)})
    words = " ".join(f'"$V{number}"' for number in range(len(values)))
    assert output("sh", "-c", f"{text}printf '%s\\0' {words}").split("\0")[:-1] == values


@settings(SEEDED, max_examples=8)
@given(batches(texts(without="\n\r").filter(lambda text: "%(" not in text)))
@example(["`a`", "`", '"""a"""', " a ", "a # b", "a ; b"])
def test_rclone_reads_each_option(tmp_path_factory, values):
    options = {"type": "sftp", **{f"option{number}": value for number, value in enumerate(values)}}
    path = tmp_path_factory.mktemp("rclone") / "rclone.conf"
    path.write_bytes(rclone.config({"remote": options}).encode())
    assert json.loads(output("rclone", f"--config={path}", "config", "dump")) == {"remote": options}


def test_rclone_gets_keys_and_json_on_one_line():
    credentials = {"private_key": "a\nb\n"}
    options = {"key_pem": "a\r\nb\r\n", "credentials": json.dumps(credentials, indent=1) + "\n", "on": True, "unset": None}
    _, key, line, switch = rclone.config({"remote": options}).splitlines()
    assert (key, json.loads(line.removeprefix("credentials = ")), switch) == ("key_pem = a\\nb", credentials, "on = true")


@SEEDED
@given(batches(texts()))
def test_a_label_stays_within_its_quotes_and_line(values):
    text = prometheus.gauge("metric", "Help\nmore", [({"label": value}, 1) for value in values])
    labels = [re.fullmatch(r'metric\{label=("(?:\\[\\"n]|[^"\\])*")\} 1', line)[1] for line in text.split("\n")[2:-1]]
    assert [json.loads(label, strict=False) for label in labels] == values


@settings(SEEDED, max_examples=200)
@given(texts(max_size=100))
def test_html_shows_text_and_marks_invisible_characters(text):
    tags, data, parser = [], [], HTMLParser()
    parser.handle_starttag, parser.handle_data = lambda *tag: tags.append(tag), data.append
    parser.feed(html.element("p", text, title=text))
    visible = "".join(char if char.isprintable() or char in "\n\t" else "?" for char in text)
    assert (tags, "".join(data)) == ([("p", [("title", visible)])], visible)


@pytest.mark.parametrize(("text", "word"), [("bond0.10", "bond0.10"), ("a#b", '"a#b"'), ("!a", '"!a"'), ('a"b', "a_b")])
def test_keepalived_gets_one_word(text, word):
    assert keepalived.word(text) == word
