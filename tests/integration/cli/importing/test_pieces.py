"""A history too large for one push is imported in pieces, into a real single-node cluster."""

import random

import pytest

from node.cli.client.errors import CommandError
from node.cli.client.sending import ref_batches
from node.cli.client.sending.pieces import Sender, refs_of
from node.protocol.model.names import INCOMPLETE_PREFIXES
from tests.support.fakes.command_cluster import Recorder
from tests.support.in_process.git_server import serve

pytestmark = pytest.mark.slow

LIMIT = 20_000


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with serve(tmp_path_factory.mktemp("node"), pack_bytes_max=LIMIT) as server:
        yield server


def history(node, name, *commits):
    """Creates a repository.
    Each item of ``commits`` lists the sizes of the incompressible files to add in one commit."""
    path = node.work(name, commits=1)
    noise = random.Random(name)
    for number, sizes in enumerate(commits):
        for index, size in enumerate(sizes):
            (path / f"{number}-{index}").write_bytes(noise.randbytes(size))
        node.commit(path, f"commit {number}")
    return path


def send(node, path, name):
    """Sends all refs, and returns them."""
    lines = node.git("for-each-ref", "--format=%(refname) %(objectname)", cwd=path).out.splitlines()
    refs = dict(line.split() for line in lines)
    sender = Sender(
        f"http://127.0.0.1:{node.port}", name, path / ".git", Recorder(), purpose="import"
    )
    sender.write(refs, "refs/heads/main")
    sender.finish()
    return refs


@pytest.mark.long
def test_large_histories_commits_and_trees_are_imported_completely(node):
    path = history(node, "whole", [9000], [9000], [9000] * 4, [9000] * 3)
    node.git("tag", "-a", "-m", "a tree", "tree", "HEAD^{tree}", cwd=path)
    node.git("reset", "--hard", "HEAD~1", cwd=path)
    node.git("repack", "-a", "-d", cwd=path)
    node.create("team/whole")
    refs = send(node, path, "team/whole")
    node.git("clone", "--mirror", node.url("team/whole"), "whole.git")
    node.git("fsck", "--strict", cwd=node.folder / "whole.git")
    assert node.refs("team/whole") == refs


def test_an_interrupted_transfer_resumes_without_resending_data(node, monkeypatch):
    path = history(node, "resumed", [9000], [9000] * 4)
    url = f"http://127.0.0.1:{node.port}"
    sizes = []

    def push(*arguments, **options):
        pushed(*arguments, **options)
        sizes.append(arguments[3].stat().st_size if arguments[3] else 0)
        if len(sizes) in (1, 3):
            raise KeyboardInterrupt

    pushed = ref_batches.push
    monkeypatch.setattr(ref_batches, "push", push)
    node.create("team/resumed")
    for _ in range(2):
        with pytest.raises(KeyboardInterrupt):
            send(node, path, "team/resumed")
        assert {ref.startswith(INCOMPLETE_PREFIXES) for ref in refs_of(url, "team/resumed")} == {
            True
        }
    assert send(node, path, "team/resumed") == refs_of(url, "team/resumed")
    assert 5 * 9000 < sum(sizes) < 6 * 9000


def test_the_error_for_an_oversized_file_names_the_limit_to_increase(node):
    node.create("team/file")
    with pytest.raises(CommandError, match=r"20,000 bytes.*pack_bytes_max"):
        send(node, history(node, "file", [LIMIT + 1]), "team/file")
