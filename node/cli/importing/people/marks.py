"""What the cluster's records remember of an import of people, in their field ``imported``.

An account or a group has a mark for each person, team or organization that it stands for. Only such
a mark or an admin's word in the plan identifies it, and never its name. Further marks have the
digests of what was given because of that origin, so that an update can withdraw just that:

    user 12 of git.example.org                       how the account came to stand for the person
    created for user 12 of git.example.org           when the person's account was created there
    repository of git.example.org                    the ID of the repository that it is a copy of
    keys laptop for user 12 of git.example.org       an SSH key
    members acme-devs for org 5 of git.example.org   the account's role in a group
    grants bob for org 5 of git.example.org          a role in the record that has the mark

A mark is written in one request with what it describes, so an interruption separates nothing.
"""

import re
from collections.abc import Iterator
from typing import Literal, NamedTuple, cast, get_args

from node.cli.client.records import Patch, records, renames_in
from node.cli.importing.baseline import digest_of
from node.cli.importing.hosts.listing import Host
from node.cli.importing.people.roster import Roster
from node.common.answers.records import ShownRecord
from node.records.access.edit import merged
from node.records.access.former_names import with_names

Kind = Literal["org", "team", "user"]
Way = Literal["create", "link", "link+keys"]

_WAYS = {digest_of(way): way for way in get_args(Way)}


class Origin(NamedTuple):
    """An organization, a team or a person at the source."""

    kind: Kind
    id: int

    @property
    def record_kind(self) -> Literal["user", "group"]:
        return "user" if self.kind == "user" else "group"


def is_id(text: str) -> bool:
    return bool(re.fullmatch(r"-?[0-9]{1,19}", text))


def origin_of(roster: Roster) -> Origin:
    """Returns the owner, who is the origin of all roles and deploy keys."""
    return Origin("org" if roster.is_organization else "user", roster.owner_id)


class Holder(NamedTuple):
    """The account or group that stands for an origin."""

    name: str
    way: Way


class Mark(NamedTuple):
    record: str
    key: str
    field: str
    label: str
    digest: str


class Records:
    """A copy of the cluster's records, in present names. ``read`` raises ``CommandError`` and
    ``NodeSilent``."""

    def __init__(self, found: dict[str, ShownRecord], host: Host) -> None:
        self._site = host.web.partition("://")[2].lower()
        self._renames = renames_in(found)
        self.all = {
            name: cast("ShownRecord", with_names(record, self.present))
            for name, record in found.items()
        }

    @classmethod
    def read(cls, url: str, host: Host, *, entries: bool = True) -> Records:
        return cls(records(url, entries=entries), host)

    def __getitem__(self, name: str) -> ShownRecord:
        return self.all.get(name, {})

    def apply(self, patch: Patch) -> None:
        for name, each in patch.items():
            self.all[name] = cast("ShownRecord", merged(self[name], each))
            if "renamed_to" in each:
                self._renames[name] = each["renamed_to"]

    def present(self, name: str) -> str:
        return self._renames.get(name, name)

    def kind_of(self, name: str) -> str:
        """Returns ``user``, ``group``, ``removed``, or an empty string for an unused name."""
        return self[self.present(name)].get("kind", "")

    def key_of(self, origin: Origin, what: str = "") -> str:
        """Returns the key of the mark that names an origin, or of one for ``what`` it has given."""
        key = f"{origin.kind} {origin.id} of {self._site}"
        return f"{what} for {key}" if what else key

    @property
    def repository_key(self) -> str:
        return f"repository of {self._site}"

    def has_mark(self, name: str, origin: Origin, what: str = "") -> bool:
        return self.key_of(origin, what) in self[name].get("imported", {})

    def way_of(self, name: str, origin: Origin) -> Way | None:
        return _WAYS.get(self[name].get("imported", {}).get(self.key_of(origin), ""))

    def holders(self) -> dict[Origin, Holder]:
        """Leaves out organizations, because one can be imported under several names."""
        found = {}
        for name, key, digest in self._marks():
            match key.split(" "):
                case ["user" | "team" as kind, number, "of", _] if (
                    "/" not in name and is_id(number) and digest in _WAYS
                ):
                    origin = Origin(cast("Kind", kind), int(number))
                    found[origin] = Holder(name, _WAYS[digest])
        return found

    def given(self) -> dict[Origin, list[Mark]]:
        """Returns the marks of all roles and keys, by their origins."""
        found: dict[Origin, list[Mark]] = {}
        for name, key, digest in self._marks():
            match key.split(" "):
                case [field, label, "for", "org" | "user" as kind, number, "of", _] if is_id(
                    number
                ):
                    mark = Mark(name, key, field, label, digest)
                    found.setdefault(Origin(cast("Kind", kind), int(number)), []).append(mark)
        return found

    def _marks(self) -> Iterator[tuple[str, str, str]]:
        for name, record in self.all.items():
            for key, digest in record.get("imported", {}).items():
                if key.endswith(f" of {self._site}"):
                    yield name, key, digest
