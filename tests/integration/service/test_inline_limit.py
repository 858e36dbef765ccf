"""The size limit for packs sent inline with a prepare message depends on the cluster level (O1).
These tests run real git."""

import os
from pathlib import Path

from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.messages import (
    INLINE_PACK_BYTES_MAX,
    INLINE_TOTAL_BYTES_MAX,
    InlinePack,
    Prepare,
    Stage,
    for_one_message,
    inline_bytes_max,
)
from node.protocol.model.ids import ZERO_OID, Digest
from node.service.write.command import Command
from tests.support.in_process.levels import at_level_1
from tests.support.in_process.runtime import A, push_to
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
from tests.support.waiting import until


def test_the_inline_pack_limit_rises_at_cluster_level_3() -> None:
    assert [inline_bytes_max(level) for level in (1, 2, 3)] == [
        64 * 1024,
        64 * 1024,
        INLINE_PACK_BYTES_MAX,
    ]
    assert INLINE_PACK_BYTES_MAX <= INLINE_TOTAL_BYTES_MAX


def test_a_message_omits_the_packs_that_would_make_it_too_large() -> None:
    sizes = (INLINE_TOTAL_BYTES_MAX - 10, 11, 9)
    first, second, third = (InlinePack(Digest(str(size)), bytes(size), b"i") for size in sizes)
    assert for_one_message([first, second, third]) == (first,)
    assert for_one_message([second, third, first]) == (second, third)


async def test_a_completed_thin_pack_is_sent_inline_only_from_level_3(tmp_path: Path) -> None:
    async with at_level_1(disks=tmp_path) as cluster:
        await cluster.create()
        tip = None
        carried = set()
        staged = set()
        deliver = cluster.network.rule

        def note(sender, to, message):
            if isinstance(message, Prepare | Stage):
                (carried if isinstance(message, Prepare) else staged).update(
                    pack.sha256 for pack in message.packs
                )
            return deliver(sender, to, message)

        async def route_of(file, base=None):
            """Pushes the file, as a delta if it extends ``base``.
            Returns how the pack reached the voters."""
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
            sha256 = (await cluster.read(A)).needs(0).packs[-1].sha256
            return [
                route
                for route, packs in (("prepare", carried), ("stage", staged))
                if sha256 in packs
            ]

        cluster.network.rule = note
        first = blob(os.urandom(MEDIUM_BYTES))
        second = blob(first.content + b"a")
        third = blob(first.content + b"b")
        assert await route_of(first) == ["stage"]
        assert await route_of(second, first) == ["stage"]

        await cluster[A].service.upgrade.finalize(3)
        await until(lambda: cluster[A].journal.levels.current.active == 3, 30, 0.02)
        assert await route_of(third, first) == ["prepare"]
        assert await route_of(blob(os.urandom(MEDIUM_BYTES))) == ["prepare"]
        assert await route_of(blob(os.urandom(LARGE_BYTES))) == ["stage"]
        for node in cluster.nodes:
            await cluster.read(node)
            assert await (await cluster[node].replica()).write_out(timeout_s=60, patient=True)
            assert git("-C", cluster[node].store.path(str(NAME)), "fsck", "--no-progress") == ""
