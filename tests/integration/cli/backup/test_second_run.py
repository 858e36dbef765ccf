"""A second run of a restore reads from the cluster what the first one did."""

import shutil
from datetime import UTC, datetime
from unittest.mock import patch

import pytest

from node.cli.backup.restore import progress
from node.cli.backup.restore.rebuild import Rebuild
from node.cli.backup.restore.rights import Rights
from node.cli.client.errors import CommandError
from node.cli.client.records import records
from node.cli.client.restoration import restoration_at
from node.cli.command.backup.backup import backup
from node.cli.command.backup.restore import restore
from tests.integration.cli.backup.outages import outage_in
from tests.support.fakes.command_cluster import Recorder
from tests.support.in_process.operated import operated

pytestmark = pytest.mark.slow

APP = "acme/app"
WEB = "acme/web"
TARGET = "https://ci.example.org"


@pytest.fixture(scope="module")
def folders(tmp_path_factory):
    """Returns a folder with backup 1, and one that also has backup 2, which revokes access.
    Both backups have the same time, and backup 2 still has the grant of a removed account."""
    top = tmp_path_factory.mktemp("original")
    with (
        operated(top / "node", hook_targets=(TARGET,)) as node,
        patch("node.cli.backup.save.run.datetime", wraps=datetime) as clock,
        patch("node.service.offboarding.cleanup.cleanups", return_value=()),
    ):
        clock.now.return_value = datetime.now(UTC)
        node.do("PATCH", "/access", {"bob": {"kind": "user"}, "acme": {"kind": "group"}})
        node.do("POST", "/repos", {"repo_id": "acme/draft"})
        rename(node, "acme/draft", APP)
        node.do("POST", "/repos", {"repo_id": WEB})
        rights = {"grants": {"bob": "write"}, "public": True}
        node.do("PATCH", "/access", {APP: rights, WEB: {"about": "web"}})
        node.do("POST", "/hooks", {"name": "ci", "url": f"{TARGET}/ci", "repos": [APP]})
        backup(node.url, top / "first", None, Recorder())
        shutil.copytree(top / "first", top / "both")
        node.do("PATCH", "/access", {"bob": None, APP: {"public": None}})
        backup(node.url, top / "both", None, Recorder())
    return top / "first", top / "both"


@pytest.fixture
def node(tmp_path):
    with operated(tmp_path / "node", hook_targets=(TARGET,)) as node:
        yield node


def no_run(**_):
    """Releases before 0.9.0 recorded a restore without its run."""


@pytest.fixture(params=["recorded", "without a run"])
def is_recorded(request, monkeypatch):
    if request.param != "recorded":
        monkeypatch.setattr(progress, "Run", no_run)
    return request.param == "recorded"


def rename(node, old, new):
    node.do("POST", f"/repos/{old}/rename", {"to": new})


def names(node):
    listed = (each["repo_id"] for each in node.do("GET", "/repos")["repositories"])
    return sorted(name for name in listed if not name.startswith("gitquorum/"))


def restore_without_web(node, folder):
    with outage_in(Rebuild, "_one", lambda name, _: name == WEB):
        restore(node.url, folder, Recorder())


@pytest.mark.long
def test_a_rerun_finishes_the_same_backup_and_mentions_the_newer_one(node, folders):
    first, both = folders
    restore_without_web(node, first)
    result = restore(node.url, both, Recorder(), reopen=True)
    assert result["number"] == 1
    assert result["restored"] == [WEB]
    assert result["left_out"][-1].startswith("backup 2, which is newer")
    assert restoration_at(node.url)["run"]["finished"]

    assert f"{APP}: public access" in restore(node.url, both, Recorder())["withdrawn_rights"]


@pytest.mark.long
def test_the_rights_that_another_backup_lacks_are_withdrawn(node, folders, is_recorded):
    first, both = folders
    restore_without_web(node, first)
    result = restore(node.url, both, Recorder(), number=2 if is_recorded else None)
    assert result["surplus_rights"] == []
    assert records(node.url)["bob"] == {"kind": "user", "disabled": True}
    assert APP not in records(node.url)


@pytest.mark.long
@pytest.mark.parametrize(
    ("new", "grants", "hooked"),
    [("acme/shop", {"bob": "write"}, ["acme/shop"]), ("legal/app", None, None)],
)
def test_a_repository_that_has_moved_gets_its_rights_and_no_second_copy(
    node, folders, is_recorded, new, grants, hooked
):
    """A transfer ends the grants and the hooks."""
    first, _ = folders
    with outage_in(Rights, "_write"):
        restore(node.url, first, Recorder())
    rename(node, APP, new)

    assert restore(node.url, first, Recorder(), only=[APP])["restored"] == []
    assert restore(node.url, first, Recorder())["restored"] == []
    assert names(node) == sorted([new, WEB])
    assert records(node.url)[new].get("grants") == grants
    assert records(node.url).get("hook:ci", {}).get("repos") == hooked


def test_a_copy_does_not_stand_for_the_saved_repository(node, folders):
    first, _ = folders
    restore(node.url, first, Recorder(), only=[APP], as_="acme/copy")
    rename(node, "acme/copy", "acme/kept")
    assert restore(node.url, first, Recorder())["restored"] == [APP, WEB]
    assert "acme/kept" not in records(node.url)


@pytest.mark.long
def test_a_repository_that_takes_a_saved_name_does_not_get_its_settings(node, folders):
    first, _ = folders
    with outage_in(Rebuild, "_one", lambda name, _: name == "acme/draft"):
        restore(node.url, first, Recorder())
    rename(node, WEB, APP)
    with pytest.raises(CommandError, match="1 repository is not restored"):
        restore(node.url, first, Recorder())
    assert names(node) == [APP]
    assert records(node.url)[APP] == {"about": "web"}


@pytest.mark.long
def test_an_account_that_only_looks_like_the_saved_one_is_not_taken_for_it(node, folders):
    first, _ = folders
    with outage_in(Rights, "_write"):
        restore(node.url, first, Recorder())
    node.do("PATCH", "/access", {"bob": {"kind": "user"}})
    with pytest.raises(CommandError, match="the rights of bob are not restored"):
        restore(node.url, first, Recorder())


@pytest.mark.long
def test_a_restore_that_began_without_a_run_is_finished(node, folders):
    first, _ = folders
    with patch.object(progress, "Run", no_run):
        restore_without_web(node, first)
    assert restore(node.url, first, Recorder())["restored"] == [WEB]
    assert "run" not in restoration_at(node.url)


@pytest.mark.long
@pytest.mark.parametrize("permanent", ["false", "true"])
def test_a_repository_that_was_deleted_between_two_runs_returns_only_on_request(
    node, folders, permanent
):
    first, _ = folders
    with outage_in(Rights, "_write"):
        restore(node.url, first, Recorder())
    rename(node, APP, "acme/shop")
    node.do("DELETE", f"/repos/acme/shop?permanent={permanent}")

    result = restore(node.url, first, Recorder())
    assert names(node) == [WEB]
    assert "hook:ci" not in records(node.url)
    assert any(f"--number 1 --only {APP}" in each for each in result["left_out"])
    assert restore(node.url, first, Recorder(), only=[APP])["restored"] == [APP]


@pytest.mark.long
def test_a_repository_that_replaces_an_erased_one_is_left_alone(node, folders):
    first, _ = folders
    with outage_in(Rights, "_write"):
        restore(node.url, first, Recorder())
    node.do("DELETE", f"/repos/{APP}?permanent=true")
    node.do("POST", "/repos", {"repo_id": APP})
    assert restore(node.url, first, Recorder())["restored"] == []
    assert not {APP, "hook:ci"} & records(node.url).keys()


@pytest.mark.long
def test_a_finished_restore_brings_a_deleted_repository_back(node, folders):
    first, _ = folders
    restore(node.url, first, Recorder())
    node.do("DELETE", f"/repos/{APP}")
    assert restore(node.url, first, Recorder())["restored"] == [APP]


@pytest.mark.long
def test_a_hook_waits_for_its_repository(node, folders):
    first, _ = folders
    with outage_in(Rebuild, "_one", lambda name, _: name == "acme/draft"):
        restore(node.url, first, Recorder())
    assert "bob" in records(node.url)
    assert "hook:ci" not in records(node.url)
    restore(node.url, first, Recorder())
    assert records(node.url)["hook:ci"]["repos"] == [APP]
