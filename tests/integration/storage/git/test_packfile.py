"""Packs are read as git reads them (O2).
Damage during a read raises an error and does not crash the process."""

import os
import struct
import zlib
from pathlib import Path

import pytest

from node.protocol.model.change import RefUpdate
from node.protocol.model.ids import ZERO_OID, Oid, RefName
from node.protocol.model.object_format import ObjectFormat
from node.protocol.model.reasons import Reason
from node.storage.git.packs.packfile import EntryKind, MalformedPack, Pack, delta_sizes
from node.storage.git.receive.ref_targets import ObjectLookup
from tests.support.cluster.harness import git


@pytest.fixture
def base(tmp_path: Path) -> Path:
    """Returns the base path of a pack with commits, trees, blobs and tags.
    Most of the tags are deltas."""
    git("init", "--quiet", cwd=tmp_path)
    for number in range(5):
        (tmp_path / f"file-{number}").write_bytes(os.urandom(300))
        git("add", ".", cwd=tmp_path)
        git("commit", "--quiet", "--message", f"commit {number}", cwd=tmp_path)
        git(
            "tag",
            "--annotate",
            "--message",
            f"{'the same words ' * 200}{number}",
            f"v{number}",
            cwd=tmp_path,
        )
    git("repack", "-adq", "--depth=10", cwd=tmp_path)
    (index,) = tmp_path.glob(".git/objects/pack/*.idx")
    return index.with_suffix("")


def test_types_and_tag_targets_match_git(base: Path) -> None:
    said = git(
        "cat-file",
        "--batch-all-objects",
        "--batch-check=%(objectname) %(objecttype) %(deltabase)",
        cwd=base.parent,
    )
    objects = [line.split() for line in said.out.splitlines()]
    assert sum(kind == "tag" and delta != "0" * 40 for _, kind, delta in objects) >= 2
    with Pack(base, ObjectFormat.SHA1) as pack:
        assert len(pack) == len(objects)
        assert [pack.kind(Oid(oid)) for oid, _, _ in objects] == [
            EntryKind[kind.upper()] for _, kind, _ in objects
        ]
        assert pack.kind(Oid("f" * 40)) is None
        for oid in (Oid(oid) for oid, kind, _ in objects if kind == "tag"):
            assert (
                pack.tag_target(oid)
                == git("rev-parse", f"{oid}^{{commit}}", cwd=base.parent).out.strip()
            )


@pytest.mark.parametrize("suffix", [".idx", ".pack"])
def test_truncating_a_file_during_a_read_is_reported_as_damage(base: Path, suffix: str) -> None:
    with Pack(base, ObjectFormat.SHA1) as pack:
        oid = Oid(git("rev-parse", "--tags", cwd=base.parent).out.split()[0])
        assert pack.kind(oid) is EntryKind.TAG
        path = base.with_name(base.name + suffix)
        path.chmod(0o644)
        os.truncate(path, 0)
        with pytest.raises(MalformedPack):
            pack.kind(oid)
        with pytest.raises(MalformedPack):
            pack.tag_target(oid)


@pytest.mark.parametrize("suffix", [".idx", ".pack"])
def test_objects_in_a_damaged_pack_count_as_missing_for_a_push(base: Path, suffix: str) -> None:
    tip = Oid(git("rev-parse", "v1", cwd=base.parent).out.strip())
    path = base.with_name(base.name + suffix)
    path.chmod(0o644)
    os.truncate(path, 0)
    with ObjectLookup(ObjectFormat.SHA1, [base.parent]) as objects:
        update = RefUpdate(RefName("refs/tags/again"), ZERO_OID, tip)
        assert objects.examine([update]) == ((), {update.ref: Reason.OBJECTS_MISSING.sentence()})


def test_a_delta_with_an_unterminated_size_field_is_refused() -> None:
    """Parsing the size without a limit would let a 1 KB pack occupy the node for a minute."""
    with pytest.raises(MalformedPack):
        delta_sizes(b"\xff" * 3000 + b"\1\1")


@pytest.mark.timeout(10)
@pytest.mark.parametrize("method", ["kind", "content"])
def test_a_cycle_of_deltas_is_reported_as_damage(tmp_path: Path, method: str) -> None:
    first = b"\x01" * 20
    second = b"\x02" * 20
    empty_ref_delta = b"\x70"
    header = b"PACK" + struct.pack(">LL", 2, 2)
    entries = [empty_ref_delta + other + zlib.compress(b"") for other in (second, first)]
    (tmp_path / "cycle.pack").write_bytes(header + b"".join(entries) + bytes(20))
    fan_out = struct.pack(">256L", 0, 1, *[2] * 254)
    checksums = bytes(8)
    offsets = struct.pack(">LL", len(header), len(header) + len(entries[0]))
    index = b"\xfftOc\0\0\0\2" + fan_out + first + second + checksums + offsets
    (tmp_path / "cycle.idx").write_bytes(index)
    with (
        Pack(tmp_path / "cycle", ObjectFormat.SHA1) as pack,
        pytest.raises(MalformedPack, match="cycle"),
    ):
        getattr(pack, method)(Oid(first.hex()))
