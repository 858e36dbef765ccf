"""Restoring an earlier backup leaves closed what a later backup records as closed."""

import shlex
import shutil

import pytest

from node.cli.client.errors import CommandError
from node.cli.client.records import records
from node.cli.client.restoration import record_takeover
from node.cli.command.backup.backup import backup
from node.cli.command.backup.restore import restore
from node.records.access.credentials.tokens import sha256_of
from tests.integration.cli.backup.successors import new_cluster
from tests.support.fakes.command_cluster import Recorder
from tests.support.in_process.operated import operated

pytestmark = pytest.mark.slow

TARGET = "https://ci.example.org"
REPOSITORIES = ("acme/app", "acme/site", "acme/old", "acme/trashed", "acme/again")


def tokens(*names):
    return {name: {"sha256": sha256_of(name)} for name in names}


def user(*names, **fields):
    return {"kind": "user", "tokens": tokens(*names), **fields}


@pytest.fixture(scope="module")
def saved(tmp_path_factory):
    """Returns a folder whose backup 2 closes access of every kind, and the records of backup 1."""
    top = tmp_path_factory.mktemp("original")
    with operated(top / "node", hook_targets=(TARGET,)) as node:
        people = {
            "bob": user("bob-1"),
            "carol": user("carol-1", "carol-2", admin=True),
            "dave": user("dave-1"),
            "erin": user("erin-1"),
            "acme": {"kind": "group", "members": {"carol": "admin", "erin": "write"}},
        }
        node.do("PATCH", "/access", people)
        for name in REPOSITORIES:
            node.do("POST", "/repos", {"repo_id": name})
            rights = {
                "public": True,
                "grants": {"dave": "read", "erin": "write"},
                "tokens": tokens(name.replace("/", "-")),
            }
            node.do("PATCH", "/access", {name: rights})
        for hook, repos in ("ci", ["acme/app", "acme/old"]), ("spy", ["acme/site"]):
            node.do("POST", "/hooks", {"name": hook, "url": f"{TARGET}/{hook}", "repos": repos})
        backup(node.url, top / "backups", None, Recorder())
        before = records(node.url)

        closing = {
            "bob": {"disabled": True},
            "carol": {"admin": None, "tokens": {"carol-2": None}},
            "dave": None,
            "frank": user("frank-1", admin=True),
            "acme": {"members": {"erin": None}},
            "acme/site": {"public": None, "grants": {"erin": "read"}, "tokens": None},
        }
        node.do("PATCH", "/access", closing)
        node.do("DELETE", "/hooks/spy")
        node.do("DELETE", "/repos/acme/trashed")
        node.do("DELETE", "/repos/acme/again?permanent=true")
        node.do("POST", "/repos", {"repo_id": "acme/again"})
        node.do("PATCH", "/access", {"acme/again": {"public": True}})
        node.do("POST", "/repos/acme/old/rename", {"to": "acme/new"})
        while not node.do("POST", "/-/owners/erin/rename", {"to": "erika"})["finished"]:
            pass
        backup(node.url, top / "backups", None, Recorder())
    return top / "backups", before


@pytest.fixture
def folder(saved, tmp_path):
    return shutil.copytree(saved[0], tmp_path / "backups")


@pytest.fixture
def node(tmp_path):
    with new_cluster(tmp_path, hook_targets=(TARGET,)) as node:
        yield node


def test_what_was_closed_stays_closed_until_the_operator_opens_it(node, folder, saved):
    _, before = saved
    result = restore(node.url, folder, Recorder(), number=1)
    assert result["restored"] == sorted(REPOSITORIES)
    found = records(node.url)
    assert found["bob"] == user("bob-1", disabled=True)
    assert found["carol"] == user("carol-1")
    assert found["dave"] == {"kind": "user", "disabled": True}
    assert found["erin"] == before["erin"]
    assert found["acme"]["members"] == {"carol": "admin"}
    assert found["acme/site"] == {"grants": {"erin": "read"}}
    assert found["acme/old"] == before["acme/old"] | {"grants": {"erin": "write"}}
    assert found["acme/trashed"] == {"grants": {"erin": "write"}}
    assert found["hook:ci"] == before["hook:ci"]
    assert not {"frank", "hook:spy", "acme/again"} & found.keys()
    assert {
        "bob: the account is disabled",
        "carol: cluster admin flag",
        "carol: token carol-2",
        "acme: member erin (write)",
        "acme/site: public access",
        "webhook spy",
    } <= set(result["kept_closed"])

    assert restore(node.url, folder, Recorder(), number=1)["kept_closed"] == result["kept_closed"]
    assert records(node.url) == found
    restore(node.url, folder, Recorder(), number=1, trust_names=True, accounts=True, reopen=True)
    assert records(node.url) == before


@pytest.mark.long
def test_reopen_restores_the_backup_as_it_is(node, folder, saved):
    result = restore(node.url, folder, Recorder(), number=1, reopen=True)
    assert result["kept_closed"] == []
    assert records(node.url) == saved[1]


@pytest.mark.long
def test_a_second_run_withdraws_the_access_that_was_closed_since_the_first(node, folder, tmp_path):
    later = folder / "backups" / "000002.json"
    aside = later.rename(tmp_path / "later")
    restore(node.url, folder, Recorder(), number=1)
    aside.rename(later)

    node.do("PATCH", "/access", {"erin": {"tokens": tokens("since")}})
    withdrawn = restore(node.url, folder, Recorder(), number=1)["withdrawn_rights"]
    assert {"acme/site: public access", "webhook spy", "carol: cluster admin flag"} <= {*withdrawn}
    found = records(node.url)
    assert found["acme/site"] == {"grants": {"erin": "read"}}
    assert found["bob"]["disabled"]
    assert "hook:spy" not in found
    assert "since" in found["erin"]["tokens"]
    assert restore(node.url, folder, Recorder(), number=1)["withdrawn_rights"] == []


@pytest.mark.long
def test_the_operators_own_account_may_be_that_of_a_former_admin(node, folder):
    node.do("PATCH", "/access", {"carol": user("new", admin=True)})
    assert restore(node.url, folder, Recorder(), number=1)["surplus_rights"] == []


@pytest.mark.long
def test_overwriting_the_accounts_opens_nothing_either(node, folder):
    restore(node.url, folder, Recorder(), number=1)
    found = records(node.url)
    result = restore(node.url, folder, Recorder(), number=1, trust_names=True, accounts=True)
    assert records(node.url) == found
    assert "acme/site: public access" in result["kept_closed"]


@pytest.mark.long
def test_the_backups_of_a_successor_count_and_so_do_those_that_it_has_left_behind(folder, tmp_path):
    with new_cluster(tmp_path, "second", hook_targets=(TARGET,)) as node:
        restore(node.url, folder, Recorder(), number=1, reopen=True)
        record_takeover(node.url)
        node.do("PATCH", "/access", {"acme/app": {"public": None}})
        backup(node.url, folder, None, Recorder())
    with new_cluster(tmp_path, "third", hook_targets=(TARGET,)) as node:
        restore(node.url, folder, Recorder(), number=1)
        found = records(node.url)
    assert found["bob"]["disabled"]
    assert "public" not in found["acme/app"]
    assert found["acme/old"]["public"]


@pytest.mark.long
def test_a_damaged_later_backup_is_named_and_stops_nothing(node, folder, saved):
    (folder / "backups" / "000002.json").write_text("damaged")
    output = Recorder()
    restore(node.url, folder, output, number=1)
    assert records(node.url) == saved[1]
    assert sum("only backup 2 records as closed" in each for each in output.said) == 1


@pytest.mark.long
@pytest.mark.parametrize("name", ["legal/app", "acme/app"])
def test_the_operator_chooses_the_owner_of_a_transferred_repository(tmp_path, name):
    folder = tmp_path / "backups"
    with operated(tmp_path / "first") as node:
        node.do("PATCH", "/access", {"acme": {"kind": "group"}, "legal": {"kind": "group"}})
        for each in ("acme/app", "acme/web"):
            node.do("POST", "/repos", {"repo_id": each})
        backup(node.url, folder, None, Recorder())
        node.do("POST", "/repos/acme/app/rename", {"to": "legal/app"})
        backup(node.url, folder, None, Recorder())

    with new_cluster(tmp_path, "second") as node:
        output = Recorder()
        with pytest.raises(CommandError, match="1 repository is not restored"):
            restore(node.url, folder, output, number=1)
        (warning,) = (each for each in output.said if "transferred" in each)
        assert shlex.split(warning.rpartition("run: ")[2])[5:9] == [
            *("--only", "acme/app"),
            *("--as", "legal/app"),
        ]
        new_name = None if name == "acme/app" else name
        options = {"only": ["acme/app"], "as_": new_name, "trust_names": True}
        restore(node.url, folder, Recorder(), number=1, **options)
        restore(node.url, folder, Recorder(), number=1)
        listed = {each["repo_id"] for each in node.do("GET", "/repos")["repositories"]}
        assert listed - {"gitquorum/access"} == {name, "acme/web"}
