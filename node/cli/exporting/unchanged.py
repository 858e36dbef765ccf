"""Finds the mirrors that are up to date, without a request for each repository.

The list of repositories has their positions, but from copies that may lag. The nodes' feeds show
which of those positions are the newest. Only a cluster admin may read the feeds.
"""

from collections.abc import Mapping

from node.cli.backup import Source, confirmed_fingerprints
from node.cli.client.progress import Reporter
from node.cli.client.records import records
from node.cli.exporting.stamps import Basis
from node.common.answers.repositories import Listed
from node.protocol.model.ids import Digest, Position, RepoId
from node.protocol.recovery.hash_tree import fingerprint


def confirmed_bases(
    source: Source, listed: Mapping[str, Listed], names: Mapping[RepoId, RepoId], reporter: Reporter
) -> dict[str, Basis]:
    """Returns the present state of most repositories. Both the result and ``listed`` are keyed by
    names in lower case, to which ``names`` maps the IDs.
    Raises ``CommandError`` and ``NodeSilent``."""
    if not source.has_feeds:
        return {}
    confirmed = confirmed_fingerprints(source, reporter)
    settings = records(source.url, entries=False)
    found: dict[str, Basis] = {}
    for key, name in names.items():
        each = listed.get(name)
        if not (each and each["version"] and each["digest"]):
            continue
        position = Position(each["version"], Digest(each["digest"]))
        if confirmed(key) == fingerprint(key, position):
            about = settings.get(name, {}).get("about", "")
            found[name] = Basis(each["repo_id"], position.digest, about, permissions=None)
    return found
