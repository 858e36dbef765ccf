"""Reads the list of repositories from a saved ``gitquorum/access``, so that names and rights come from one version (N4)."""

from node.catalog.repositories import ENABLED_TAG, LIST_PREFIXES, Lists
from node.command.backup.folder import Folder, Saved, file_of
from node.command.backup.objects import objects_of
from node.command.backup.proof import pages_in
from node.command.disk_lists import lists_of
from node.protocol.model.register import Register


def lists_in(folder: Folder, saved: Saved, access: Register) -> Lists:
    """Reads the repository lists from a saved snapshot of ``gitquorum/access``. Raises ``Damaged`` and ``CommandError``."""
    if ENABLED_TAG not in access.refs:
        return Lists()
    with objects_of(folder, access) as objects, (folder.path / file_of(saved.snapshot, "snapshot")).open("rb") as lines:
        tags = ((tag, oid) for page in pages_in(lines) for tag, oid, _ in page.refs if tag.startswith(LIST_PREFIXES))
        return lists_of(tags, lambda oids: dict(zip(oids, objects.blobs(list(oids)), strict=True)))
