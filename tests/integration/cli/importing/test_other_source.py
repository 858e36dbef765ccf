"""An import never mixes two projects, but recognizes its original source under any form of its
URL."""

import pytest

from node.cli.client.errors import CommandError
from node.cli.client.sending.pieces import Sender, refs_of
from node.cli.command.repo.imports import import_
from node.common.import_source import creation_key, source_digest, source_in
from tests.support.fakes.command_cluster import Recorder
from tests.support.in_process.operated import operated

MAIN = "refs/heads/main"


def test_the_digest_of_a_source_url_ignores_its_protocol_and_credentials():
    same = (
        "https://ada:p@ss@Git.example.org/acme/web.git/",
        "ssh://git@git.example.org:22/acme/web",
        "git.example.org:acme/web",
    )
    others = (
        "https://git.example.org/acme/web2",
        "https://example.org/acme/web",
        "/acme/web",
        "/acme/Web",
    )
    assert len({source_digest(each) for each in same}) == 1
    assert len({source_digest(each) for each in (*same, *others)}) == 1 + len(others)
    assert source_digest("file:///srv/Web/.git") == source_digest("/srv/Web")
    assert source_in(f"ada {creation_key(same[0])}") == source_digest(same[0])
    assert source_in("ada secret") is None


@pytest.mark.long
def test_an_import_cannot_be_updated_or_resumed_from_an_unrelated_source(tmp_path, monkeypatch):
    def new_root(path, message):
        tree = node.git("rev-parse", "HEAD^{tree}", cwd=path).out.strip()
        root = node.git("commit-tree", "-m", message, tree, cwd=path).out.strip()
        node.git("reset", "--hard", root, cwd=path)
        node.git("update-ref", "-d", "refs/tags/v1", cwd=path)
        return root

    def run(source, **options):
        import_(node.url, str(source), "acme/web", Recorder(), **options)
        return refs_of(node.url, "acme/web")[MAIN]

    def interrupted(sender, *_):
        monkeypatch.setattr(Sender, "write", write)
        sender.mark_incomplete()
        raise KeyboardInterrupt

    with operated(tmp_path / "node") as node:
        web = node.server.work("web", commits=1)
        shop = node.server.work("shop", commits=1)
        write = Sender.write
        unrelated = new_root(shop, "shop")
        first = new_root(web, "web")
        monkeypatch.setattr(Sender, "write", interrupted)
        with pytest.raises(KeyboardInterrupt):
            run(web)
        with pytest.raises(CommandError, match=r"another source.*gitquorum repo delete acme/web"):
            run(shop)
        assert run(web) == first

        with pytest.raises(CommandError, match=r"no commit in common.*--allow-unrelated-histories"):
            run(shop, update=True, prune=True)
        assert refs_of(node.url, "acme/web") == {MAIN: first}
        rewritten = new_root(web, "rewritten")
        assert run(f"file://{web}", update=True, prune=True) == rewritten
        moved = web.rename(web.with_name("moved"))
        newest = node.server.commit(moved, "newest")
        assert run(moved, update=True) == newest
        assert run(shop, update=True, prune=True, allow_unrelated=True) == unrelated
