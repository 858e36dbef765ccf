"""A program that was written against the latest release keeps working, except for the intended
breaks."""

import ast
import json
import re
import sys
import tempfile
from dataclasses import replace
from pathlib import Path

import pytest

from node.config import Config
from node.migrations.settings import without_retired
from tests.compatibility import checkout, interface, machines
from tests.compatibility.checkout import PACKAGES, ROOT
from tests.compatibility.fixtures import (
    LATEST,
    extract,
    unpack,
)
from tests.support.values.ssh import need

INTENDED_BREAKS = {
    "Answers no longer have fields whose value never changes.": [
        ".can_keep_orphans",
        ".pack_bytes_needed",
    ],
}
"""Maps what users gain to the facts that are given up for it.

A failing test prints one lost fact in each line. To give it up, copy the line, or a part of it. An
entry covers every fact that contains its text. The changelog must give the upgrade step.
"""
BROKEN_TEXTS = [text for texts in INTENDED_BREAKS.values() for text in texts]


def assert_only_intended(gone):
    unintended = [fact for fact in sorted(gone) if not any(text in fact for text in BROKEN_TEXTS)]
    assert not unintended, "\n".join(["These facts no longer hold:", *unintended])


def declared(kind):
    found = {
        fact.removeprefix(f"{kind} ")
        for fact in interface.recorded(LATEST, "declared")
        if fact.startswith(f"{kind} ")
    }
    assert found
    return found


@pytest.mark.slow
def test_every_intended_break_names_a_recorded_fact(tmp_path):
    facts = interface.recorded(LATEST, "declared") | interface.recorded(LATEST, "observed")
    facts |= facts_of(extract(LATEST, "setup", tmp_path)["calls"])
    recorded = "\n".join(facts)
    assert [text for text in BROKEN_TEXTS if text not in recorded] == []


@pytest.mark.slow
def test_every_declared_interface_of_the_latest_release_still_exists():
    present = interface.declared(sys.executable, ROOT)
    earlier = {
        fact
        for fact in interface.recorded(LATEST, "declared")
        if not fact.startswith(("event ", "value "))
    }
    assert_only_intended(interface.missing(earlier, present))


def test_all_old_defaults_are_accepted_as_explicit_settings(tmp_path):
    path = unpack(LATEST, "clean", tmp_path).home / "node-1" / "node.toml"
    text = path.read_text()
    values = dict(line.split(" = ", 1) for line in declared("value"))
    added = {name: value for name, value in values.items() if f"\n{name} = " not in text}
    path.write_text("".join(f"{name} = {value}\n" for name, value in added.items()) + text)
    loaded = Config.from_file(path).model_dump(mode="json", include=set(added))
    for name, value in without_retired(added).items():
        assert loaded[name] in (json.loads(value), str(path.parent / value.strip('"'))), name


@pytest.mark.slow
def test_the_name_of_every_log_event_is_still_in_the_source():
    """Most events need a rare fault, so this test searches the source instead of triggering
    them."""
    strings = {
        re.sub(r"%(\.\d+)?[a-z]", "…", node.value)
        for package in PACKAGES
        for path in (ROOT / package).rglob("*.py")
        for node in ast.walk(ast.parse(path.read_text()))
        if isinstance(node, ast.Constant) and isinstance(node.value, str)
    }
    assert_only_intended(f"event {event}" for event in declared("event") - strings)


@pytest.mark.slow
@pytest.mark.cluster
@pytest.mark.xdist_group("webhook port")
def test_requests_commands_and_webhooks_behave_as_in_the_latest_release():
    assert_unchanged()


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.cluster
@pytest.mark.xdist_group("webhook port")
def test_the_command_works_with_nodes_of_the_latest_release(tmp_path):
    reason = checkout.why_unavailable(LATEST)
    if reason:
        pytest.skip(reason)
    assert_unchanged(str(checkout.extract(LATEST, tmp_path / "release") / ".venv/bin/python"))


@pytest.mark.long
@pytest.mark.cluster
@pytest.mark.xdist_group("webhook port")
def test_the_commands_of_a_machine_answer_as_in_the_latest_release(tmp_path):
    with machines.unpacked(LATEST, tmp_path) as ((first, second, _), _, expected):
        machines.start(first, second)
        present = machines.observed(first, expected["calls"])
    assert_only_intended(interface.missing(facts_of(expected["calls"]), facts_of(present)))


def assert_unchanged(nodes_python=""):
    need("ssh-keygen", "git-lfs")
    earlier = interface.recorded(LATEST, "observed")
    made = {fact.partition(" => ")[0] for fact in earlier}
    calls = [call for call in interface.CALLS if call in made]
    # Avoids tmpfs, where a node cannot tell whether the disk is encrypted.
    with tempfile.TemporaryDirectory() as folder:
        cluster = replace(unpack(LATEST, "grown", Path(folder)), nodes_python=nodes_python)
        gone = interface.missing(earlier, interface.observed(cluster, LATEST, calls))
    assert_only_intended(gone)


def facts_of(calls):
    """Writes the fields that a machine's commands have returned in the form of ``observed.txt``."""
    return {f"gitquorum {call} => {field}" for call, fields in calls.items() for field in fields}
