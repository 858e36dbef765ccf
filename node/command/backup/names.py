"""Reads the list of repositories from a saved ``gitquorum/access``, so that names and rights come from one version (N4)."""

from node.catalog.repositories import ENABLED_TAG, LIST_PREFIXES, Lists
from node.command.backup.folder import Folder
from node.command.backup.objects import objects_of
from node.protocol.model.register import Register


def lists_in(folder: Folder, access: Register) -> Lists:
    """Raises ``Damaged`` and ``CommandError``."""
    if ENABLED_TAG not in access.refs:
        return Lists()
    oids = {tag: str(ref.oid) for tag, ref in access.refs.items() if tag.startswith(LIST_PREFIXES)}
    distinct = sorted(set(oids.values()))
    with objects_of(folder, access) as objects:
        blobs = dict(zip(distinct, objects.blobs(distinct), strict=True))
    return Lists().updated({tag: blobs[oid] for tag, oid in oids.items()})
