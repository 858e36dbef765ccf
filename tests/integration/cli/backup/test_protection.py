"""A restored repository keeps its protection rules, and the restore lists everything that it
omits."""

from unittest.mock import Mock

import pytest

from node.cli.client.errors import CommandError
from node.cli.command.backup.backup import backup
from node.cli.command.backup.restore import restore
from tests.support.fakes.command_cluster import Recorder
from tests.support.in_process.operated import operated
from tests.support.values.ssh import public_line

WEB = "acme/web"
KEPT = {"about": "The shop", "protect": {"refs/heads/release/*": {"push": ["ada"]}}}
GIVEN = {"public": True, "grants": {"ada": "write"}}


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with operated(tmp_path_factory.mktemp("node")) as node:
        users = {name: {"kind": "user"} for name in ("ada", "bob")}
        node.do(
            "PATCH", "/access", {**users, "acme": {"kind": "group", "members": {"bob": "write"}}}
        )
        node.bob = node.do("POST", "/tokens", {"for": "bob", "name": "t", "may": "write"})["token"]
        node.work = node.server.work()
        node.backup = node.server.folder / "backup"
        for name in (WEB, "acme/old", "gitquorum/notes"):
            node.do("POST", "/repos", {"repo_id": name})
            node.git("push", node.remote(name), "main", "main:release/1", cwd=node.work)
        keys = {"keys": {"deploy": {"key": public_line()}}}
        node.do("PATCH", "/access", {WEB: KEPT | GIVEN | keys, "acme/old": {"archived": True}})
        backup(node.url, node.backup, None, Recorder())
        node.server.commit(node.work, "later")
        yield node


def push_as_bob(node):
    return node.git(
        "push", node.remote(WEB, node.bob), "main:refs/heads/release/1", cwd=node.work, ok=False
    ).err


def records(node):
    return node.do("GET", "/access")["records"]


@pytest.mark.long
def test_a_partial_restore_keeps_protection_rules_but_omits_grants(node):
    node.do("DELETE", f"/repos/{WEB}")
    result = restore(node.url, node.backup, Recorder(), only=[WEB])
    assert records(node)[WEB] == KEPT
    assert "protected: push needs ada" in push_as_bob(node)
    assert result["left_out"][:-1] == [
        f"{WEB}: {what}" for what in ("public access", "grant to ada (write)", "SSH key deploy")
    ]
    node.do("PATCH", "/access", {WEB: None})
    restore(node.url, node.backup, Recorder(), only=[WEB])
    assert WEB not in records(node), "an admin removed it after the restore"


def interrupt_restore(node, folder, step):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(f"node.cli.backup.restore.{step}", Mock(side_effect=KeyboardInterrupt))
        with pytest.raises(KeyboardInterrupt):
            restore(node.url, folder, Recorder(), only=[WEB])


@pytest.mark.long
@pytest.mark.parametrize("is_marked", [True, False])
@pytest.mark.parametrize("step", ["rebuild.Sender", "rebuild.upload_all"])
def test_an_interrupted_restore_keeps_the_protection_rules_and_can_be_resumed(
    node, step, is_marked
):
    """Releases before 0.7.0 left only the description."""
    node.do("DELETE", f"/repos/{WEB}")
    interrupt_restore(node, node.backup, step)
    assert "unfinished" in records(node)[WEB]
    if not is_marked:
        node.do("PATCH", "/access", {WEB: {"unfinished": None}})
    assert "protected: push needs another rule" in push_as_bob(node)
    as_admin = ("push", node.remote(WEB), "main:refs/heads/release/2")
    assert "protected: push needs another rule" in node.git(*as_admin, cwd=node.work, ok=False).err
    restore(node.url, node.backup, Recorder())
    assert records(node)[WEB] == KEPT


@pytest.mark.long
@pytest.mark.parametrize(
    "step", ["protection.Protections.begin", "rebuild.upload_all", "rebuild.Sender"]
)
def test_the_rerun_restores_the_rules_after_an_admin_has_edited_the_description(node, step):
    node.do("DELETE", f"/repos/{WEB}")
    interrupt_restore(node, node.backup, step)
    node.do("PATCH", "/access", {WEB: {"about": "Back soon"}})
    result = restore(node.url, node.backup, Recorder())
    assert records(node)[WEB] == KEPT | {"about": "Back soon"}
    assert f"{WEB}: description" in result["left_out"]


@pytest.mark.long
def test_a_new_cluster_gets_the_accounts_after_an_admin_has_edited_the_description(node, tmp_path):
    with operated(tmp_path) as new:
        interrupt_restore(new, node.backup, "rebuild.upload_all")
        new.do("PATCH", "/access", {WEB: {"about": "Back soon"}})
        restore(new.url, node.backup, Recorder())
        assert "ada" in records(new)


@pytest.mark.long
def test_a_rerun_does_not_replace_the_interim_rules_of_another_restore(node):
    node.do("DELETE", f"/repos/{WEB}")
    interrupt_restore(node, node.backup, "protection.Protections.finish")
    node.do("PATCH", "/access", {WEB: {"unfinished": {"source": "0" * 64}}})
    interim = records(node)[WEB]
    restore(node.url, node.backup, Recorder())
    assert records(node)[WEB] == interim


def test_the_rules_of_the_owner_bind_admins_once_a_restore_is_interrupted(node):
    node.do("DELETE", f"/repos/{WEB}")
    node.do("PATCH", "/access", {"acme": {"protect": {"refs/heads/*": {"push": []}}}})
    try:
        interrupt_restore(node, node.backup, "rebuild.upload_all")
        pushed = node.git("push", node.remote(WEB), "main:refs/heads/new", cwd=node.work, ok=False)
        assert "protected by the rules of acme" in pushed.err
        restore(node.url, node.backup, Recorder())
        assert records(node)[WEB] == KEPT
    finally:
        node.do("PATCH", "/access", {"acme": {"protect": None}})


def test_a_rerun_replaces_the_interim_rule_of_an_earlier_release(node):
    node.do("DELETE", f"/repos/{WEB}")
    interrupt_restore(node, node.backup, "rebuild.Sender")
    earlier = {"refs/heads/release/*": {"push": ["admin"]}}
    node.do("PATCH", "/access", {WEB: {"protect": earlier}})
    restore(node.url, node.backup, Recorder())
    assert records(node)[WEB] == KEPT


def test_a_rerun_sends_nothing_to_a_repository_that_an_import_has_begun_to_fill(node):
    node.do("DELETE", f"/repos/{WEB}")
    interrupt_restore(node, node.backup, "protection.Protections.begin")
    node.do("PATCH", "/access", {WEB: {"unfinished": {"kind": "import", "source": "0" * 32}}})
    said = Recorder()
    with pytest.raises(CommandError):
        restore(node.url, node.backup, said, only=[WEB])
    assert "another run of 'gitquorum repo import'" in "\n".join(said.said)
    assert node.do("GET", f"/repos/{WEB}/refs")["refs"] == []


@pytest.mark.long
def test_a_restore_fails_if_one_from_another_folder_has_not_written_the_settings(node, tmp_path):
    node.do("DELETE", f"/repos/{WEB}")
    interrupt_restore(node, node.backup, "protection.Protections.finish")
    backup(node.url, tmp_path / "other", None, Recorder())
    said = Recorder()
    with pytest.raises(CommandError):
        restore(node.url, tmp_path / "other", said, only=[WEB])
    assert "another run of 'gitquorum restore'" in "\n".join(said.said)
    restore(node.url, node.backup, Recorder(), only=[WEB])
    assert records(node)[WEB] == KEPT


@pytest.mark.long
def test_a_restored_rule_grants_nothing_to_a_different_user_with_the_same_name(node, tmp_path):
    with operated(tmp_path) as other:
        other.do("PATCH", "/access", {"ada": {"kind": "user"}, "eve": {"kind": "user"}})
        left_out = "\n".join(restore(other.url, node.backup, Recorder())["left_out"])
        assert records(other)[WEB]["protect"] == {"refs/heads/release/*": {"push": []}}
        assert records(other)["acme/old"] == {"archived": True}
        for words in (
            "was (push: ada), is now (push: nobody)",
            "user bob",
            "group acme",
            "ssh.key",
            "--only gitquorum/notes",
        ):
            assert words in left_out
        result = restore(other.url, node.backup, Recorder(), only=["gitquorum/notes"])
        assert result["restored"] == ["gitquorum/notes"]


@pytest.mark.long
def test_a_full_restore_adds_the_rights_that_a_partial_restore_omitted(node, tmp_path):
    with operated(tmp_path) as new:
        restore(new.url, node.backup, Recorder(), only=[WEB])
        restore(new.url, node.backup, Recorder())
        assert records(new)[WEB].items() >= (KEPT | GIVEN).items()


@pytest.mark.long
def test_a_restore_brings_back_refs_that_are_older_than_the_rules_of_their_owner(tmp_path):
    checks = {"statuses": ["ci"], "strict": True, "bypass": ["ada"]}
    rules = {
        "acme": {"protect": {"refs/heads/*": {"push": ["ada"], **checks}}},
        WEB: {"protect": {"HEAD": checks}},
    }
    with operated(tmp_path / "old") as node:
        node.do("PATCH", "/access", {"ada": {"kind": "user"}, "acme": {"kind": "group"}})
        node.do("POST", "/repos", {"repo_id": WEB})
        work = node.server.work()
        node.git("push", node.remote(WEB), "main", "main:release/1", cwd=work)
        node.do("PATCH", "/access", rules)
        backup(node.url, tmp_path / "backup", None, Recorder())
        saved = records(node), node.do("GET", f"/repos/{WEB}/refs")["refs"]
        node.do("DELETE", f"/repos/{WEB}")
        restore(node.url, tmp_path / "backup", Recorder())
        assert (records(node), node.do("GET", f"/repos/{WEB}/refs")["refs"]) == saved
        assert (
            "rules of acme"
            in node.git("push", node.remote(WEB), "main:new", cwd=work, ok=False).err
        )
    with operated(tmp_path / "new") as node:
        left_out = restore(node.url, tmp_path / "backup", Recorder(), only=[WEB])["left_out"]
        assert "acme: the rules for all of its repositories" in left_out
        restore(node.url, tmp_path / "backup", Recorder())
        assert {name: records(node)[name]["protect"] for name in rules} == {
            name: rules[name]["protect"] for name in rules
        }


@pytest.mark.long
def test_a_restore_knows_the_rules_of_an_owner_that_was_renamed_after_the_backup(tmp_path):
    with operated(tmp_path / "node") as node:
        node.do("PATCH", "/access", {"acme": {"kind": "group"}})
        node.do("POST", "/repos", {"repo_id": WEB})
        node.git("push", node.remote(WEB), "main", cwd=node.server.work())
        node.do("PATCH", "/access", {"acme": {"protect": {"HEAD": {"statuses": ["ci"]}}}})
        backup(node.url, tmp_path / "backup", None, Recorder())
        saved = node.do("GET", f"/repos/{WEB}/refs")["refs"]
        node.do("DELETE", f"/repos/{WEB}?permanent=true")
        node.do("POST", "/-/owners/acme/rename", {"to": "corp"})
        assert not restore(node.url, tmp_path / "backup", Recorder())["failed"]
        assert node.do("GET", f"/repos/{WEB}/refs")["refs"] == saved
