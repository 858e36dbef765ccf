"""Stores releases as a tree (``trees.py``), so that a write costs as much as the entries that it
changes:

    X/Y/RELEASE_ID/release          the release, without its notes and assets
    X/Y/RELEASE_ID/notes
    X/Y/RELEASE_ID/X/Y/ASSET_ID     an asset, with the pointer to its file
    X/Y/0                           the checksums of drafts' removed and unfinished assets

Repositories and backups from 0.4.0 may hold a log instead (``chains.py``). Each line holds a whole
release, and replaces the earlier lines with the same ID. The next write turns the log into a tree.
"""

from collections.abc import Iterable, Sequence
from operator import attrgetter

import msgspec
from msgspec import structs

from node.protocol.model.ids import Digest
from node.protocol.model.lfs import LargeFile
from node.service.metadata import trees
from node.service.metadata.commits import MetadataCommit, PackBuilder
from node.service.metadata.records import Asset, Release
from node.service.metadata.trees import PATH_LENGTH, Path, path_of, values_of

_DECODER = msgspec.json.Decoder(Release)
encoded = msgspec.json.Encoder().encode_lines

_REMOVED_PATH = path_of(0)


def releases_in(tip: MetadataCommit | None) -> Sequence[Release]:
    if tip is None:
        return ()
    if trees.is_folder(tip):
        entries = values_of(tip, PATH_LENGTH, _decoded)
        return [each for each in entries if isinstance(each, Release)]
    if tip.decoded is None:
        older = releases_in(tip.parents[0]) if tip.parents else ()
        tip.decoded = _current([*older, *_DECODER.decode_lines(tip.message)])
    releases: Sequence[Release] = tip.decoded
    return releases


def removed_assets_in(tip: MetadataCommit | None) -> Sequence[Digest]:
    """Returns the checksums of the assets that were removed from drafts, or uploaded for a draft
    without being added to it, oldest first."""
    if tip is None or not trees.is_folder(tip):
        return ()
    entries = values_of(tip, PATH_LENGTH, _decoded)
    return next((each for each in entries if not isinstance(each, Release)), ())


def with_removed_assets(
    builder: PackBuilder, tip: MetadataCommit | None, checksums: Sequence[Digest]
) -> MetadataCommit:
    """The entry has no pointers, so garbage collection still drops the files."""
    if tip is None or not trees.is_folder(tip):
        tip = _as_tree(builder, releases_in(tip))
    entry = builder.commit(" ".join(checksums).encode() + b"\n") if checksums else None
    return trees.changed(builder, tip, {_REMOVED_PATH: entry})


def written(
    builder: PackBuilder, tip: MetadataCommit | None, old: Release | None, new: Release
) -> MetadataCommit:
    """Returns the tip after ``new`` has replaced ``old``, which is ``None`` for a new release."""
    if tip and trees.is_folder(tip):
        return trees.changed(builder, tip, _entries(builder, old, new))
    return _as_tree(builder, _current([*releases_in(tip), new]))


def _as_tree(builder: PackBuilder, releases: Iterable[Release]) -> MetadataCommit:
    entries: dict[Path, MetadataCommit | None] = {}
    for release in releases:
        entries |= _entries(builder, None, release)
    return trees.changed(builder, None, entries)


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
        entries[path_of(number)] = _asset_entry(builder, asset) if asset else None
    return {(*path_of(new.id), *path): entry for path, entry in entries.items()}


def _asset_entry(builder: PackBuilder, asset: Asset) -> MetadataCommit:
    return builder.commit(encoded([asset]), files=[LargeFile(asset.sha256, asset.size_bytes)])


def _decoded(entry: MetadataCommit) -> Release | list[Digest]:
    if trees.is_folder(entry):
        return _release_in(entry)
    return [Digest(each) for each in entry.message.decode().split()]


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
