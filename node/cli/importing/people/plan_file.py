"""The plan as a text file, which an admin edits. It has one line for each person and team.

A run only appends the lines of newcomers, so the admin's choices and comments stay. The ID
identifies a line's subject, and its name at the source only informs.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Literal, cast, get_args

from node.cli.client.errors import CommandError, Exit
from node.cli.importing.people.marks import Kind, Origin, is_id
from node.common.text.files import InvalidFile, read_text
from node.common.text.printable import printable
from node.storage.files import fsync, write_private_text

Action = Literal["create", "link", "link+keys", "skip", "ask"]

BYTES_MAX = 32 * 1024**2
WIDTHS = (4, 6, 20, 9, 20)

_HEADER = """\
# Who comes along, and under which name. You can change the last two columns.
#
#   create     Adds a new account or group. An account gets the person's SSH keys, and a token.
#   link       Gives the roles to an account that exists here, or the members to such a group.
#   link+keys  Also adds the person's SSH keys to that account.
#   skip       Leaves the person or the team out.
#   ask        Replace this with one of the others.

source {source}

# kind, ID and name at the source; action; name here
"""


@dataclass(frozen=True, slots=True)
class Entry:
    origin: Origin
    source_name: str
    action: Action
    name: str

    def line(self, comment: str = "") -> str:
        source_name = printable(self.source_name).replace(" ", "_").replace("#", "_") or "-"
        words = (self.origin.kind, str(self.origin.id), source_name, self.action, self.name)
        text = " ".join(map(str.ljust, words, WIDTHS, strict=True))
        return f"{text} # {printable(comment)}" if comment else text.rstrip()


@dataclass(slots=True)
class PlanFile:
    """Methods raise ``CommandError``."""

    path: Path
    source: str
    text: str = ""
    entries: dict[Origin, Entry] = field(default_factory=dict)

    @classmethod
    def read(cls, path: Path, source: str) -> PlanFile:
        """A file that is missing or empty has no text."""
        plan = cls(path, source)
        try:
            text = read_text(path, BYTES_MAX, errors="replace")
        except FileNotFoundError:
            return plan
        except (OSError, InvalidFile) as error:
            raise CommandError(f"the plan cannot be read: {error}", Exit.USAGE) from error
        if text.strip():
            plan.text = text
            plan._parse()
        return plan

    def add(self, newcomers: Iterable[tuple[Entry, str]]) -> None:
        """Each entry comes with its comment."""
        lines = []
        for entry, comment in newcomers:
            self.entries[entry.origin] = entry
            lines.append(entry.line(comment))
        if not lines:
            return
        before = self.text or _HEADER.format(source=self.source)
        self.text = "\n".join([before.removesuffix("\n"), *lines, ""])
        try:
            path = self.path.resolve()
            write_private_text(path, self.text)
            fsync(path.parent)
        except OSError as error:
            raise CommandError(f"the plan cannot be written: {error}") from error

    def _parse(self) -> None:
        lines = enumerate(self.text.split("\n"), start=1)
        split = ((number, line.partition("#")[0].split()) for number, line in lines)
        (_, first), *rest = [each for each in split if each[1]] or [(0, [])]
        if [word.lower() for word in first] != ["source", self.source.lower()]:
            raise CommandError(
                f"{self.path} is not a plan for {self.source}, because it does not begin with the "
                f"line 'source {self.source}'; give --people the name of another file",
                Exit.USAGE,
            )
        for number, words in rest:
            try:
                entry = _entry(words)
                if entry.origin in self.entries:
                    raise ValueError(f"{words[0]} {words[1]} has two lines; delete one")
            except ValueError as error:
                raise CommandError(f"{self.path}, line {number}: {error}", Exit.USAGE) from error
            self.entries[entry.origin] = entry


def _entry(words: Sequence[str]) -> Entry:
    match [word.lower() for word in words]:
        case [kind, number, _, "skip" | "ask" as action]:
            name = ""
        case [kind, number, _, action, name]:
            pass
        case _:
            raise ValueError("expected five words, such as: user 12 bob create bob")
    if kind not in get_args(Kind):
        raise ValueError(f"expected org, team or user, but found {words[0]!r}")
    if not is_id(number):
        raise ValueError(f"expected the ID at the source, but found {words[1]!r}")
    if action not in get_args(Action):
        raise ValueError(f"expected create, link, link+keys or skip, but found {words[3]!r}")
    return Entry(Origin(cast("Kind", kind), int(number)), words[2], cast("Action", action), name)
