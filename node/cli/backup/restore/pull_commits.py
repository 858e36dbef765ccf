"""Finds the commits of pull requests that are in a backup's packs, but that no saved ref reaches.

Records from before level 9 do not keep their commits. A restore sends those commits anyway, and the
cluster adds them to the records before its first garbage collection (``service/pulls/keeper.py``).
"""

import msgspec

from node.cli.client.sending.local import LocalRepository
from node.protocol.model.metadata_refs import PULLS_PREFIX
from node.protocol.model.register import Register
from node.records.pulls.kept import named_commits
from node.records.pulls.records import Pull


def unreached_commits(objects: LocalRepository, saved: Register) -> set[str]:
    records = [f"{ref.oid}^@" for name, ref in saved.refs.items() if name.startswith(PULLS_PREFIX)]
    if not records:
        return set()
    unkept: set[str] = set()
    listing = "rev-list", "--no-walk", "--no-commit-header", "--format=%P%x09%s", "--stdin"
    for line in objects.lines(*listing, given=records):
        parents, _, message = line.partition("\t")
        pull = msgspec.json.decode(message, type=Pull)
        kept = parents.split()[len(pull.comments) :]
        unkept.update(named_commits(pull).difference(kept))

    found = objects.present(unkept)
    if not found:
        return set()
    reached = (f"^{ref.oid}" for ref in saved.refs.values())
    return found.intersection(objects.lines("rev-list", "--stdin", given=[*found, *reached]))
