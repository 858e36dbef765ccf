"""Credits the authors of squashed commits, and the origin of a copy, in the usual trailers."""

import re
from collections.abc import Sequence

from node.service.workers.git import Git

_PEOPLE = "--format=%an <%ae>%n%(trailers:key=Co-authored-by,valueonly,unfold)"
_PERSON = re.compile(r"^[^<>\n]*<[^<>\n]*>$", re.MULTILINE)
_CREDITED = re.compile(r"^Co-authored-by: *(.*>) *$", re.MULTILINE | re.IGNORECASE)
_LAST_TRAILERS = re.compile(r"(?:[A-Za-z0-9-]+ *:.*\n(?:[ \t].*\n)*)+")
_TRAILERS_AT_END = re.compile(
    rb"\n\n(?:(?:[A-Za-z0-9-]+ *:|\(cherry picked from commit ).*\n(?:[ \t].*\n)*+)++\Z"
)


def authors_of(git: Git, head: str, forks: Sequence[str]) -> list[str]:
    """Returns the authors and co-authors of the commits that the base lacks, oldest first."""
    options = ("--no-merges", "--reverse", "--topo-order", "--encoding=UTF-8", _PEOPLE)
    listing = git.output("rev-list", *options, head, "--not", *forks)
    return _PERSON.findall(listing.decode(errors="replace"))


def with_co_authors(message: bytes, author: bytes, people: Sequence[str]) -> bytes:
    """Adds those people whom the commit does not credit yet. Git reads trailers only in the last
    paragraph, so they join any that are there. ``message`` must end with a newline."""
    title, _, last = message.decode(errors="replace").replace("\r\n", "\n").rpartition("\n\n")
    trailers = last if title and _LAST_TRAILERS.fullmatch(last) else ""
    credited = set(map(_identity, [author.decode(errors="replace"), *_CREDITED.findall(trailers)]))
    added = []
    for person in people:
        if _identity(person) not in credited:
            credited.add(_identity(person))
            added.append(f"Co-authored-by: {person.strip()}\n")
    separator = "\n" if added and not trailers else ""
    return message + "".join([separator, *added]).encode()


def with_origin(message: bytes, oid: str) -> bytes:
    """Adds the line of ``git cherry-pick -x``. ``message`` must end with a newline."""
    separator = "" if _TRAILERS_AT_END.search(message) else "\n"
    return message + f"{separator}(cherry picked from commit {oid})\n".encode()


def _identity(person: str) -> str:
    """People are told apart by their addresses, unless they have none."""
    name, _, rest = person.partition("<")
    return (rest.partition(">")[0] or name).strip().lower()
