"""Parses the author, committer and tagger lines of Git objects, including the malformed lines of
old histories."""

import re
from typing import NamedTuple

_DATE = re.compile(r" *(\d{1,11})(?: |$)", re.ASCII)
_DATE_AT_END = re.compile(r"(?:^| )(\d{1,11})(?: [+-]\d+)?$", re.ASCII)


class Identity(NamedTuple):
    name: str
    email: str
    at: int
    """The time in seconds, or 0 if the line has no valid date."""

    @property
    def shown(self) -> str:
        return (self.name or self.email)[:200]


def identity_of(line: str) -> Identity:
    """Parses ``NAME <EMAIL> SECONDS ZONE``.
    Unlike git, this still extracts the name if the line has no email."""
    name, _, rest = line.partition("<")
    email, closed, rest = rest.partition(">")
    if closed:
        date = _DATE.match(rest)
    elif date := _DATE_AT_END.search(line):
        name, _, email = line[: date.start()].partition("<")
    return Identity(name.strip(), email, int(date[1]) if date else 0)


def identity_in(content: str, header: str) -> Identity:
    """Parses the identity in a commit or tag object.
    ``header`` names the line to read, such as ``author``."""
    found = re.search(f"^{header} (.*)", content.partition("\n\n")[0], re.MULTILINE)
    return identity_of(found[1] if found else "")
