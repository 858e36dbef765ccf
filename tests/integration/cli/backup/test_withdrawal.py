"""A restore ends with no more access than the backup that it has restored gives."""

import shutil
from unittest.mock import Mock

import pytest

from node.cli.client.errors import CommandError
from node.cli.client.records import records
from node.cli.client.rest import acting_with, request
from node.cli.client.restoration import record_takeover
from node.cli.command.backup.backup import backup
from node.cli.command.backup.restore import restore
from node.records.access.credentials.tokens import new_secret, sha256_of
from tests.support.fakes.command_cluster import Recorder
from tests.support.in_process.operated import operated

APP = "acme/app"
MAIN = "refs/heads/main"
TARGET = "https://ci.example.org"
NAMES = ("bob", "carol", "carol-spare", "frank", "own")
SECRETS = {name: new_secret(name.encode().ljust(32)) for name in NAMES}


def user(*names, **fields):
    tokens = {name: {"sha256": sha256_of(SECRETS[name]), "may": "all"} for name in names}
    return {"kind": "user", "tokens": tokens, **fields}


def hook(node, name):
    node.do("POST", "/hooks", {"name": name, "url": f"{TARGET}/{name}", "repos": [APP]})


def reads(node, name=None):
    headers = {"Authorization": f"Bearer {SECRETS[name]}"} if name else None
    return request(node.url, "GET", f"/repos/{APP}", headers=headers, unknown=True).ok


@pytest.fixture(scope="module")
def folders(tmp_path_factory):
    """Returns a folder with backup 1, and one that also has backup 2.
    Each backup gives access that the other lacks."""
    top = tmp_path_factory.mktemp("original")
    with operated(top / "node", hook_targets=(TARGET,)) as node:
        node.do("POST", "/repos", {"repo_id": APP})
        rule = {"approvals": 1, "skip_review": ["bob"]}
        opened = {
            "bob": user("bob"),
            "carol": user("carol", "carol-spare", admin=True),
            APP: {"public": True, "grants": {"bob": "write"}, "protect": {MAIN: rule}},
        }
        node.do("PATCH", "/access", opened)
        hook(node, "early")
        backup(node.url, top / "first", None, Recorder())
        shutil.copytree(top / "first", top / "both")
        stricter = {"approvals": 2, "skip_review": None}
        changed = {
            "frank": user("frank", admin=True),
            "carol": {"admin": None, "tokens": None},
            APP: {"public": None, "grants": None, "protect": {MAIN: stricter}},
        }
        node.do("PATCH", "/access", changed)
        node.do("DELETE", "/hooks/early")
        hook(node, "late")
        backup(node.url, top / "both", None, Recorder())
    return top / "first", top / "both"


@pytest.fixture
def node(tmp_path):
    with operated(tmp_path / "node", hook_targets=(TARGET,)) as node:
        yield node


def test_a_newer_backup_withdraws_what_it_has_closed(node, folders):
    first, both = folders
    restore(node.url, first, Recorder())
    assert reads(node)
    node.do("PATCH", "/access", {"own": user("own"), APP: {"grants": {"own": "read"}}})

    restore(node.url, both, Recorder())
    assert [name for name in (None, *NAMES) if reads(node, name)] == ["frank"]
    found = records(node.url)
    assert found[APP]["protect"][MAIN]["approvals"] == 2
    assert not found[APP]["protect"][MAIN].get("skip_review")
    assert [name for name in found if name.startswith("hook:")] == ["hook:late"]
    assert found["own"] == user("own")


def test_an_older_backup_withdraws_newer_access_until_the_newer_one_is_restored(node, folders):
    _, both = folders
    restore(node.url, both, Recorder())
    before = records(node.url)

    assert "frank: token frank" in restore(node.url, both, Recorder(), number=1)["withdrawn_rights"]
    assert not reads(node, "frank")
    assert "hook:late" not in records(node.url)

    restore(node.url, both, Recorder(), number=2)
    assert records(node.url) == before


def test_the_caller_keeps_only_the_access_that_it_uses(node, folders):
    first, both = folders
    restore(node.url, first, Recorder())
    with acting_with(Mock(secret=lambda url: SECRETS["carol"])):
        result = restore(node.url, both, Recorder())
    assert result["surplus_rights"] == ["carol: cluster admin flag", "carol: token carol"]
    assert reads(node, "carol")
    assert not reads(node, "carol-spare")


def test_after_a_takeover_it_asks_first_and_keeps_the_clusters_own_access(node, folders):
    first, both = folders
    restore(node.url, first, Recorder())
    record_takeover(node.url)
    node.do("PATCH", "/access", {"own": user("own"), APP: {"grants": {"own": "read"}}})
    before = records(node.url)
    with pytest.raises(CommandError, match="declined"):
        restore(node.url, both, Recorder(), consent=Mock(side_effect=CommandError("declined")))
    assert records(node.url) == before

    restore(node.url, both, Recorder())
    assert [name for name in (None, "bob", "carol", "own") if reads(node, name)] == ["own"]


def test_overwritten_accounts_leave_no_newer_admin_or_hook_in_force(node, tmp_path):
    node.do("POST", "/repos", {"repo_id": APP})
    node.do("PATCH", "/access", {"bob": user("bob")})
    backup(node.url, tmp_path / "saved", None, Recorder())
    admins = {"frank": user("frank", admin=True), "carol": user("carol", admin=True)}
    node.do("PATCH", "/access", admins)
    hook(node, "late")

    with acting_with(Mock(secret=lambda url: SECRETS["carol"])):
        restore(node.url, tmp_path / "saved", Recorder(), accounts=True)
    assert reads(node, "carol")
    assert not reads(node, "frank")
    assert "hook:late" not in records(node.url)
