"""
Text survives each writer and the program that reads its format.

systemd and rclone are in tests/privileged, Go's YAML is in tests/system, and SLS are in tests/render.
"""

import json
import re
import shlex
from html.parser import HTMLParser

import pytest
from hypothesis import given, settings

from k8s_core.machine.generation import disk
from k8s_core.model.formats import html, keepalived, prometheus, rclone, shell, systemd
from k8s_core.model.util import messages
from tests.support.texts import SEEDED, batches, output, texts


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


@SEEDED
@given(batches(texts()))
def test_an_environment_file_is_quoted_as_for_the_shell(values):
    values = [f"{value} " for value in values]  # without quotes, only systemd takes ; and & for text
    text = systemd.environment_file({f"V{number}": value for number, value in enumerate(values)})
    words = " ".join(f'"$V{number}"' for number in range(len(values)))
    assert output("sh", "-c", f"{text}printf '%s\\0' {words}").split("\0")[:-1] == values


@SEEDED
@given(batches(texts()))
def test_variables_are_read_back_from_an_environment_file(values):
    variables = {f"V{number}": f"x{value} " for number, value in enumerate(values)}
    assert systemd.variables_in_file(systemd.environment_file(variables)) == variables


def test_variables_are_read_as_operators_and_systemctl_write_them():
    text = "# A=comment\n A = http://me:p#$a'ss@proxy \r\nB='a \\ b'\nC=one,\\\ntwo\nD=\n"
    assert systemd.variables_in_file(text) == {"A": "http://me:p#$a'ss@proxy", "B": "a \\ b", "C": "one,two", "D": ""}
    assert systemd.variables('A=b=c "B=*, p\\$a\'ss"') == {"A": "b=c", "B": "*, p$a'ss"}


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
