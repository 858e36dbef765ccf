"""An import in several steps records its source, and a rerun decides by that record."""

from unittest.mock import Mock

import pytest

from node.cli.client.errors import CommandError
from node.cli.client.sending.pieces import refs_of
from node.cli.command.repo.imports import import_
from node.cli.importing.resumption import is_half
from node.cli.importing.run_record import RunRecord
from node.common.import_source import source_digest
from tests.support.fakes.command_cluster import Recorder
from tests.support.in_process.operated import operated

WEB = "acme/web"
MAIN = "refs/heads/main"
BEFORE_CONTENT = "_write"
BEFORE_SETTINGS = "_write_settings"


@pytest.fixture
def node(tmp_path, monkeypatch):
    monkeypatch.setattr("node.cli.importing.repository.QUICK_BYTES", -1)
    with operated(tmp_path / "node") as node:
        node.web = node.server.work("web", commits=1)
        node.shop = node.server.work("shop", commits=1)
        node.git("commit", "--amend", "--message", "another root", cwd=node.shop)
        node.git("update-ref", "-d", "refs/tags/v1", cwd=node.shop)
        yield node


def run(node, source, **options):
    import_(node.url, str(source), WEB, Recorder(), **options)


def interrupt(node, step, **options):
    with pytest.MonkeyPatch.context() as patch:
        interrupted = Mock(side_effect=KeyboardInterrupt)
        patch.setattr(f"node.cli.importing.repository._Import.{step}", interrupted)
        with pytest.raises(KeyboardInterrupt):
            run(node, node.web, **options)


def recorded(node):
    return node.do("GET", "/access")["records"].get(WEB, {}).get("unfinished")


@pytest.mark.long
@pytest.mark.parametrize("step", [BEFORE_CONTENT, BEFORE_SETTINGS])
def test_only_the_recorded_source_finishes_an_import_into_an_empty_repository(node, step):
    node.do("POST", "/repos", {"repo_id": WEB})
    interrupt(node, step, update=True)
    own = {"kind": "import", "source": source_digest(str(node.web))}
    assert recorded(node) == own
    with pytest.raises(CommandError, match="unfinished import of another source"):
        run(node, node.shop)
    assert recorded(node) == own
    run(node, node.web)
    assert recorded(node) is None


def test_a_repository_that_lacks_only_its_settings_is_not_marked_as_incomplete_again(
    node, monkeypatch
):
    interrupt(node, BEFORE_SETTINGS)
    newest = node.server.commit(node.web, "newest")
    marked = Mock()
    monkeypatch.setattr("node.cli.importing.repository._Import._mark_incomplete", marked)
    run(node, node.web)
    marked.assert_not_called()
    assert refs_of(node.url, WEB)[MAIN] == newest


@pytest.mark.long
def test_an_import_that_began_without_a_record_is_finished(node, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(RunRecord, "write", lambda _: None)
        interrupt(node, BEFORE_CONTENT)
    assert recorded(node) is None
    with pytest.raises(CommandError, match="unfinished import of another source"):
        run(node, node.shop)
    run(node, node.web)
    assert not is_half("import", refs_of(node.url, WEB))


def test_an_import_refuses_a_repository_whose_restore_has_not_written_the_settings(node):
    run(node, node.web)
    node.do("PATCH", "/access", {WEB: {"unfinished": {"kind": "restore", "source": "0" * 64}}})
    with pytest.raises(CommandError, match="is half restored"):
        run(node, node.web, update=True)


def test_a_refused_import_leaves_no_record_in_an_empty_repository(node, monkeypatch):
    node.do("POST", "/repos", {"repo_id": WEB})
    refused = Mock(side_effect=CommandError("refused"))
    monkeypatch.setattr("node.cli.importing.repository.upload_all", refused)
    with pytest.raises(CommandError, match="refused"):
        run(node, node.web, update=True)
    assert recorded(node) is None


def test_a_writer_imports_without_the_right_to_store_the_record(node, monkeypatch):
    node.do("POST", "/repos", {"repo_id": WEB})
    node.do("PATCH", "/access", {"bob": {"kind": "user"}, WEB: {"grants": {"bob": "write"}}})
    token = node.do("POST", "/tokens", {"for": "bob", "name": "t", "may": "write"})["token"]
    monkeypatch.setattr(node, "secret", lambda url="": token)
    run(node, node.web, update=True)
    assert MAIN in refs_of(node.url, WEB)


def test_a_quick_import_stores_no_settings(node, monkeypatch):
    monkeypatch.setattr("node.cli.importing.repository.QUICK_BYTES", 10**9)
    monkeypatch.setattr("node.cli.importing.repository.QUICK_S", 600)
    interrupt(node, BEFORE_SETTINGS)
    assert WEB not in node.do("GET", "/access")["records"]
