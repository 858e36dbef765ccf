"""A program that was written against a release keeps working."""

import ast
import json
import re
import sys
import tempfile
from dataclasses import replace
from pathlib import Path

import pytest

from node.config import Config
from tests.compatibility import checkout, interface
from tests.compatibility.checkout import PACKAGES, ROOT
from tests.compatibility.fixtures import LATEST, RELEASES, long_unless_latest, richest, unpack
from tests.support.values.ssh import need

OBSOLETE_EVENTS = {
    "not noted as applied",
    "the process of a slow fetch did not end well",
    "git judges every pack from now on",
    "git refused a plain pack",
}
"""Log events that were removed together with the steps whose failures they reported."""
UNCOUNTED_PULL_REQUESTS = (
    "gitquorum repo import --all $URL/alice copies --jobs 2 --json"
    " => $.left_behind.pull_requests.uncounted_in[]: string"
)
"""This list still exists. It is now empty for a gitquorum source, which lists its pull requests."""


def declared_by(release, kind):
    found = {
        fact.removeprefix(f"{kind} ")
        for fact in interface.recorded(release, "declared")
        if fact.startswith(f"{kind} ")
    }
    assert found
    return found


@pytest.mark.slow
def test_every_declared_interface_of_earlier_releases_still_exists():
    present = interface.declared(sys.executable, ROOT)
    for release in RELEASES:
        earlier = {
            fact
            for fact in interface.recorded(release, "declared")
            if not fact.startswith(("event ", "value "))
        }
        gone = interface.missing(earlier, present)
        assert not gone, "\n".join([release, *gone])


@pytest.mark.parametrize("release", RELEASES)
def test_all_old_defaults_are_accepted_as_explicit_settings(release, tmp_path):
    path = unpack(release, "clean", tmp_path).home / "node-1" / "node.toml"
    text = path.read_text()
    values = dict(line.split(" = ", 1) for line in declared_by(release, "value"))
    added = {name: value for name, value in values.items() if f"\n{name} = " not in text}
    path.write_text("".join(f"{name} = {value}\n" for name, value in added.items()) + text)
    loaded = Config.from_file(path).model_dump(mode="json", include=set(added))
    for name, value in added.items():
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
    assert (
        sorted(
            {event for release in RELEASES for event in declared_by(release, "event")}
            - strings
            - OBSOLETE_EVENTS
        )
        == []
    )


@pytest.mark.slow
@pytest.mark.cluster
@pytest.mark.xdist_group("webhook port")
@pytest.mark.parametrize("release", long_unless_latest(RELEASES))
def test_requests_commands_and_webhooks_behave_as_in_earlier_releases(release):
    assert_unchanged(release)


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.cluster
@pytest.mark.xdist_group("webhook port")
def test_the_command_works_with_nodes_of_the_latest_release(tmp_path):
    reason = checkout.why_unavailable(LATEST)
    if reason:
        pytest.skip(reason)
    assert_unchanged(
        LATEST, str(checkout.extract(LATEST, tmp_path / "release") / ".venv/bin/python")
    )


def assert_unchanged(release, nodes_python=""):
    need("ssh-keygen", "git-lfs")
    earlier = interface.recorded(release, "observed") - {UNCOUNTED_PULL_REQUESTS}
    made = {fact.partition(" => ")[0] for fact in earlier}
    calls = [call for call in interface.CALLS if call in made]
    # Avoids tmpfs, where a node cannot tell whether the disk is encrypted.
    with tempfile.TemporaryDirectory() as folder:
        cluster = replace(
            unpack(release, richest(release), Path(folder)), nodes_python=nodes_python
        )
        gone = interface.missing(earlier, interface.observed(cluster, release, calls))
    assert not gone, "\n".join(gone)
