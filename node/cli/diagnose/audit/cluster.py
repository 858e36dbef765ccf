"""The cluster-wide part of an audit.
It reports node and setting changes, and names the repositories that this node lacks."""

from collections.abc import Iterator, Mapping

import msgspec

from node.cli.diagnose.journals import JournalReader
from node.protocol.model.change import Change, RefUpdate
from node.protocol.model.ids import ZERO_OID, Oid
from node.records.access import archive
from node.records.access.credentials import sign_outs
from node.records.access.log import Selection
from node.records.catalog import backup_schedules
from node.records.catalog.nodes import NODES_KEY, decode_nodes
from node.records.catalog.repositories import CLUSTER_PREFIX, ENABLED, LIST_PREFIXES, Lists
from node.records.pulls import allowance, viewed_files
from node.storage.journal import inspection

_NO_SETTINGS = (
    archive.PREFIX,
    CLUSTER_PREFIX + allowance.PREFIX,
    CLUSTER_PREFIX + sign_outs.PREFIX,
    CLUSTER_PREFIX + viewed_files.PREFIX,
)


def list_updates(change: Change) -> Iterator[RefUpdate]:
    return (
        update
        for request in change.requests
        for update in request.updates
        if update.ref.startswith(LIST_PREFIXES)
    )


def list_blobs(change: Change) -> set[Oid]:
    return {oid for update in list_updates(change) for oid in (update.old, update.new)} - {ZERO_OID}


def is_readable(update: RefUpdate, blobs: Mapping[Oid, bytes]) -> bool:
    return all(oid == ZERO_OID or oid in blobs for oid in (update.old, update.new))


def settings_changed(update: RefUpdate, blobs: Mapping[Oid, bytes]) -> Iterator[tuple[str, str]]:
    """Yields (setting, new value) for an update of a cluster record, and nothing for other tags."""
    if not update.ref.startswith(CLUSTER_PREFIX) or update.ref.startswith(_NO_SETTINGS):
        return
    if not is_readable(update, blobs):  # a lost value must not look like none
        return
    old, new = (
        _settings(update.ref.removeprefix(CLUSTER_PREFIX), blobs.get(oid))
        for oid in (update.old, update.new)
    )
    yield from (
        (what, new.get(what, "none"))
        for what in sorted(old | new)
        if old.get(what) != new.get(what)
    )


def _settings(key: str, blob: bytes | None) -> dict[str, str]:
    # Skip the intermediate steps of enabling lists.
    if blob is None or (key.startswith("lists/") and key != ENABLED):
        return {}
    if key.startswith(backup_schedules.PREFIX):  # the runs are no changes of a setting
        plan = backup_schedules.decode(blob).plan
        return {f"cluster {key}": msgspec.json.encode(plan).decode()}
    if key != NODES_KEY:
        return {f"cluster {key}": blob.decode(errors="replace")}
    listed = decode_nodes(blob)
    found = {
        f"node {node}": f"invited, {each.record.url}" for node, each in listed.invitations.items()
    }
    for node, each in listed.nodes.items():
        placement = (
            each.zone and f"zone {each.zone}",
            f"weight {each.weight:g}" if each.weight != 1 else "",
        )
        found[f"node {node}"] = ", ".join(
            filter(None, (each.state, each.url, *placement, *each.public_keys))
        )
    return found | {"cluster replicas": str(listed.replicas or "all")}


def elsewhere(journal: JournalReader, lists: Lists) -> Iterator[str]:
    """Yields the ids of the listed repositories that have no history on this node.
    Deleted repositories are included."""
    return (
        key
        for key, entry in lists.entries.items()
        if entry.listing and not journal.read(inspection.has_history, key)
    )


def owner_names(renames: Mapping[str, str], name: str) -> tuple[str, ...]:
    """Returns the present name and then the former names of the account or group that has had this
    name."""
    present = renames.get(name, name)
    return present, *sorted(former for former, now in renames.items() if now == present)


def selection(lists: Lists, renames: Mapping[str, str], name: str) -> Selection:
    """Selects the repositories that have had this name, under any name of its owner."""

    def aliases(ids: set[str]) -> Iterator[str]:
        return (key for key, entry in lists.entries.items() if entry.leads_to in ids)

    if not name:
        return Selection()
    owners = owner_names(renames, name.partition("/")[0])
    return Selection.of(lists, owners, name, aliases)
