"""A repository's first pointer is found in a pack that is too large to be read in memory (L4)."""

import os

import pytest

from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.ids import ZERO_OID
from node.protocol.model.names import RepositoryName
from node.service.write.command import Command
from node.storage.git.receive import pointer_scan
from tests.support.in_process.git_node import git
from tests.support.in_process.runtime import OPERATOR, push_to
from tests.support.in_process.site import site
from tests.support.values.lfs import file_of, pointer

WEB = "ada/web"
QUOTATION = b"A pointer looks like this:\n" + pointer(b"a") + b"That is all.\n"


@pytest.mark.parametrize("options", [(), ("--delta-base-offset",)], ids=["by ID", "by offset"])
@pytest.mark.parametrize("budget_bytes", [0, pointer_scan.INFLATED_BYTES_MAX])
async def test_a_pointer_that_is_stored_as_a_delta_is_refused(
    tmp_path, monkeypatch, options, budget_bytes
):
    monkeypatch.setattr(pointer_scan, "INFLATED_BYTES_MAX", budget_bytes)
    async with site(tmp_path, access="open") as web:
        await web.create(WEB)
        filler = {f"filler{n}": os.urandom(200) for n in range(70)}
        await web.create("ada/draft", {"a": QUOTATION, **filler})
        tip = await web.commit("ada/draft", {"a": pointer(b"a")})
        client = web.client("ada/draft")
        command = ("pack-objects", "--revs", "--stdout", "--no-reuse-delta", *options)
        pack = git(*command, cwd=client, stdin=f"{tip}\n".encode())
        (tmp_path / "sent.pack").write_bytes(pack)
        git("index-pack", "sent.pack", cwd=tmp_path)
        blob = git("rev-parse", f"{tip}:a", cwd=client).strip()
        lines = git("verify-pack", "-v", "sent.pack", cwd=tmp_path).splitlines()
        (listed,) = [line.split() for line in lines if line.startswith(blob)]
        assert len(listed) == 7, "only a delta has a depth and a source"

        commands = [Command("refs/heads/main", ZERO_OID, tip)]
        outcome = await push_to(web.service, RepositoryName.parse(WEB), commands, pack, by=OPERATOR)
        assert outcome.kind is OutcomeKind.REJECTED
        assert file_of(b"a").sha256[:10] in dict(outcome.rejections)["refs/heads/main"]
