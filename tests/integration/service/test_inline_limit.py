"""Voters keep small packs in their journal (O1). These tests run real git."""

import os
from pathlib import Path

from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.messages import (
    INLINE_PACK_BYTES_MAX,
    INLINE_TOTAL_BYTES_MAX,
)
from node.protocol.model.ids import ZERO_OID
from node.service.write.command import Command
from tests.support.in_process.runtime import A, B, InProcessCluster, push_to
from tests.support.values.git import (
    LARGE_BYTES,
    MAIN,
    MEDIUM_BYTES,
    NAME,
    blob,
    commit,
    git,
    pack_of,
    ref_delta,
    tree,
    varint,
)


def test_the_largest_small_pack_fits_in_a_message() -> None:
    assert INLINE_PACK_BYTES_MAX <= INLINE_TOTAL_BYTES_MAX


async def test_a_completed_thin_pack_needs_no_files(tmp_path: Path) -> None:
    async with InProcessCluster(disks=tmp_path) as cluster:
        await cluster.create()
        tip = None

        async def place_of(file, base=None):
            """Pushes the file, as a delta if it extends ``base``.
            Returns where another voter keeps the pack until it is written out."""
            nonlocal tip
            root = tree((b"100644", b"file", file))
            new = commit(root, *([tip] if tip else []))
            if base:
                size = len(base.content)
                delta = (
                    varint(size)
                    + varint(size + 1)
                    + b"\xf0"
                    + size.to_bytes(3, "little")
                    + b"\x01"
                    + file.content[-1:]
                )
                pack = pack_of(root, new, extra=[ref_delta(base, delta)])
            else:
                pack = pack_of(file, root, new)
            command = Command(MAIN, tip.oid if tip else ZERO_OID, new.oid)
            tip = new
            outcome = await push_to(cluster[A].service, NAME, [command], pack)
            assert outcome.kind is OutcomeKind.COMMITTED, outcome
            stored = (await cluster.read(B)).needs(0).packs[-1]
            return "memory" if cluster[B].store.inline([stored]) else "files"

        first = blob(os.urandom(MEDIUM_BYTES))
        second = blob(first.content + b"a")
        assert await place_of(first) == "memory"
        assert await place_of(second, first) == "memory"
        assert await place_of(blob(os.urandom(LARGE_BYTES))) == "files"
        for node in cluster.nodes:
            await cluster.read(node)
            assert await (await cluster[node].replica()).write_out(timeout_s=60, patient=True)
            assert git("-C", cluster[node].store.path(str(NAME)), "fsck", "--no-progress") == ""
