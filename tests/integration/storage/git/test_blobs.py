"""Records are read directly from the newest pack. If that fails, git reads them."""

import subprocess
from pathlib import Path
from unittest.mock import patch

from node.protocol.model.ids import Oid
from node.storage.git.process import Git, GitLimits
from node.storage.git.read.blobs import read_blobs
from node.storage.threads import Threads


def test_git_is_started_only_if_a_blob_cannot_be_read_from_the_newest_pack(tmp_path: Path) -> None:
    git = Git(tmp_path, GitLimits(), Threads(1))

    def run(*arguments: str, given: str = "") -> str:
        return subprocess.check_output(
            ["git", *arguments], cwd=tmp_path, env=git.environment({}, {}), input=given, text=True
        )[:40]

    run("init", "--quiet", "--bare")
    old, new = (Oid(run("hash-object", "-w", "--stdin", given=text)) for text in ("old", "new"))
    older, newest = (
        f"{tmp_path}/pack-" + run("pack-objects", "--quiet", "pack", given=f"{oid}\n")
        for oid in (old, new)
    )
    with patch.object(git, "spawn", wraps=git.spawn) as spawn:
        assert read_blobs(git, tmp_path, [new], newest) == {new: b"new"}
        assert spawn.call_count == 0
        assert read_blobs(git, tmp_path, [new, old], newest) == {new: b"new", old: b"old"}
        Path(f"{older}.pack").replace(f"{newest}.pack")
        assert read_blobs(git, tmp_path, [new], newest) == {new: b"new"}, (
            "another object is in its place"
        )
        Path(f"{newest}.pack").unlink()
        assert read_blobs(git, tmp_path, [new], newest) == {new: b"new"}
        assert spawn.call_count == 3
