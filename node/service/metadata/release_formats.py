"""Stores releases in the format of the cluster level. Reads recognize the format from the tip.

From level 4, the ref is a tree (``trees.py``), and a write costs as much as the entries that it
changes:

    X/Y/RELEASE_ID/release          the release, without its notes and assets
    X/Y/RELEASE_ID/notes
    X/Y/RELEASE_ID/X/Y/ASSET_ID     an asset, with the pointer to its file

At level 3 it is a log (``chains.py``). Each line holds a whole release, and replaces the earlier
lines with the same ID. At level 4, the first write that has room in the quota converts a log to a
tree.
"""

from collections.abc import Collection, Iterable, Sequence
from operator import attrgetter

import msgspec
from msgspec import structs

from node.protocol.features import Feature
from node.protocol.model.lfs import LargeFile
from node.service.metadata import chains, trees
from node.service.metadata.commits import MetadataCommit, PackBuilder
from node.service.metadata.edits import Attempt
from node.service.metadata.records import Asset, Release
from node.service.metadata.trees import PATH_LENGTH, Path, path_of, values_of

SPARE_COMMITS = 8
"""How many commits of a chain only removals may use.
Removals then merge with each other, and not with other lines."""
GAIN = 2
"""A removal compacts a log if that frees this many times as much as it writes.
Usage rises until garbage collection runs."""
TIGHT_GAIN = 8
"""Replaces ``GAIN`` if ``Attempt.tight`` is set."""

_DECODER = msgspec.json.Decoder(Release)
encoded = msgspec.json.Encoder().encode_lines


def releases_in(tip: MetadataCommit | None) -> Sequence[Release]:
    if tip is None:
        return ()
    if trees.is_folder(tip):
        return values_of(tip, PATH_LENGTH, _release_in)
    if tip.decoded is None:
        older = releases_in(tip.parents[0]) if tip.parents else ()
        tip.decoded = _current([*older, *_DECODER.decode_lines(tip.message)])
    releases: Sequence[Release] = tip.decoded
    return releases


def written(
    tip: MetadataCommit | None,
    old: Release | None,
    new: Release,
    attempt: Attempt,
    *,
    shrinks: bool,
) -> MetadataCommit:
    """Returns the tip after ``new`` has replaced ``old``, which is ``None`` for a new release."""
    builder = attempt.builder
    if tip and trees.is_folder(tip):
        return trees.changed(builder, tip, _entries(builder, old, new))
    current = _current([*releases_in(tip), new])
    if not _is_worth_rewriting(tip, current, attempt, shrinks=shrinks):
        line = encoded([Release(new.id, "", "", "", deleted=True) if new.deleted else new])
        lines, parents = chains.appended(tip, line, 0 if shrinks else SPARE_COMMITS)
        merged = {each.id: each for each in _DECODER.decode_lines(lines)}.values()
        stored = {
            asset
            for each in releases_in(parents[0] if parents else None)
            if each.id == new.id
            for asset in each.assets
        }
        return builder.commit(encoded(merged), parents, _files(set(_assets(merged)) - stored))
    if not Feature.RELEASE_TREES.allowed_at(attempt.level):
        return builder.commit(encoded(current), (), _files(_assets(current)))
    return trees.changed(
        builder,
        None,
        {path: it for each in current for path, it in _entries(builder, None, each).items()},
    )


def _is_worth_rewriting(
    tip: MetadataCommit | None, current: Sequence[Release], attempt: Attempt, *, shrinks: bool
) -> bool:
    """Whether to replace the whole log, and not to append to it."""
    if tip is None or (Feature.RELEASE_TREES.allowed_at(attempt.level) and not attempt.tight):
        return True
    if not shrinks:
        return chains.has_doubled(tip) and not attempt.tight
    size_bytes = len(encoded(current))
    logged = _DECODER.decode_lines(chains.text_of(tip))
    freed_bytes = (
        tip.size_bytes
        - size_bytes
        + sum(file.size_bytes for file in _files(_assets(logged)) - _files(_assets(current)))
    )
    return size_bytes <= chains.SLACK_BYTES or freed_bytes >= size_bytes * (
        TIGHT_GAIN if attempt.tight else GAIN
    )


def _entries(
    builder: PackBuilder, old: Release | None, new: Release
) -> dict[Path, MetadataCommit | None]:
    """Returns the entries of the tree that differ between the two states of a release."""
    if new.deleted:
        return {path_of(new.id): None}
    entries: dict[Path, MetadataCommit | None] = {
        ("release",): builder.commit(encoded([structs.replace(new, body=None, assets=())]))
    }
    if old is None or old.body != new.body:
        entries["notes",] = builder.commit(encoded([new.body]))
    before, after = (
        {asset.id: asset for asset in assets} for assets in (old.assets if old else (), new.assets)
    )
    for number in before.keys() ^ after.keys():
        asset = after.get(number)
        entries[path_of(number)] = (
            builder.commit(encoded([asset]), files=_files([asset])) if asset else None
        )
    return {(*path_of(new.id), *path): entry for path, entry in entries.items()}


def _release_in(folder: MetadataCommit) -> Release:
    entries = trees.entries_of(folder)
    release = _DECODER.decode(entries.pop("release").message)
    (body,) = values_of(entries.pop("notes"), 0, lambda notes: msgspec.json.decode(notes.message))
    assets = (
        asset
        for entry in entries.values()
        for asset in values_of(entry, PATH_LENGTH - 1, _asset_in)
    )
    return structs.replace(release, body=body, assets=tuple(sorted(assets, key=attrgetter("id"))))


def _asset_in(entry: MetadataCommit) -> Asset:
    return msgspec.json.decode(entry.message, type=Asset)


def _current(lines: Iterable[Release]) -> list[Release]:
    return [
        release for release in {each.id: each for each in lines}.values() if not release.deleted
    ]


def _assets(releases: Collection[Release]) -> Iterable[Asset]:
    return (asset for release in releases for asset in release.assets)


def _files(assets: Iterable[Asset]) -> set[LargeFile]:
    return {LargeFile(asset.sha256, asset.size_bytes) for asset in assets}
