"""Keeps the roles in a repository of the source away from a namesake here.

Whoever may create repositories at the source chooses their names, and becomes their admin. So a
repository here has a mark with the ID of its source, and takes no roles from any other.
"""

from collections.abc import Iterable, Iterator, Sequence

from node.cli.client.repositories import path_of, repository_name
from node.cli.client.rest import get
from node.cli.importing.baseline import digest_of, is_as_written
from node.cli.importing.hosts.plan import Move
from node.cli.importing.people.edits import Edit
from node.cli.importing.people.marks import Records
from node.cli.importing.resumption import came_from


def is_marked(move: Move, records: Records) -> bool:
    """Whether the repository here is known to stand for this one."""
    return is_as_written(records[move.name.lower()], records.repository_key, _id_of(move))


def fail_namesakes(url: str, moves: Sequence[Move], records: Records, owner: str) -> None:
    """The first import of people accepts a repository that was copied in another way, because an
    admin reviews that run. Raises ``CommandError`` and ``NodeSilent``."""
    marked = {
        name
        for name, record in records.all.items()
        if name.startswith(f"{owner}/") and records.repository_key in record.get("imported", {})
    }

    def is_namesake(move: Move) -> bool:
        if move.name.lower() in marked:
            return not is_marked(move, records)
        name = repository_name(move.name)
        return get(url, path_of(name)).ok and not came_from(url, name, [move.source])

    for move in moves if marked else ():
        if move.wiki_of and move.wiki_of.code:
            move.fail(f"{move.wiki_of.name} was not imported")
        elif is_namesake(move):
            move.fail(
                "another repository has this name here, and the source's people would get roles "
                f"in it; rename the one at the source, delete the one here, or add {move.exclusion}"
            )


def marks_of(moves: Iterable[Move], records: Records) -> Iterator[Edit]:
    for move in moves:
        if not is_marked(move, records):
            marks = {records.repository_key: digest_of(_id_of(move))}
            yield Edit({move.name.lower(): {"imported": marks}}, f"{move.name} was not marked")


def _id_of(move: Move) -> int | None:
    return (move.wiki_of or move).hosted.id
