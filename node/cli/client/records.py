"""Reads the access records that the caller may edit, and changes them with merge patches
(``node/records/access/edit.py``)."""

import json
from collections.abc import Callable, Iterator, Mapping
from typing import Any, NamedTuple, cast
from urllib.parse import quote

from node.cli.client.errors import CommandError, Exit
from node.cli.client.progress import request_reporter
from node.cli.client.repositories import each_listed, parsed_name, repository_name
from node.cli.client.rest import get, get_pages, linearizable_reads
from node.cli.client.writes import Ask, Outdated, redone, settled, write
from node.common.answers.access import AccessChanged, AccessPage, RepositoryAccess, WhoAmI
from node.common.answers.records import ShownJob, ShownKey, ShownRecord, ShownToken
from node.protocol.model.ids import OwnerId, RepoId
from node.protocol.model.names import check_owner
from node.records.access.basis import basis_of
from node.records.access.edit import CHANGED_MAX, ENTRIES_MAX
from node.records.access.records import RECORD_BYTES_MAX

PAGE = 1000
ENTRIES_PER_PAGE = 2000
REQUEST_BYTES_MAX = 48 * 1024
PIECE_BYTES_MAX = 60 * 1024
"""A longer patch of one record is split, and so no longer atomic."""
ENTRY_BYTES_MIN = 96
"""This limits a piece to about 500 entries.
Each is a ref update, and a busy node may not vote in time on many more."""
TOUCHED_BYTES_MAX = 128 * 1024

Patch = dict[str, Any]
"""A merge patch (RFC 7396) of records, or of a part of one. ``None`` removes a field."""


def owner_name(text: str) -> OwnerId:
    """Parses the name of an account or a group. Raises ``CommandError`` (USAGE)."""
    return parsed_name(check_owner, text)


def repository_key(text: str) -> RepoId:
    """Parses a repository name, and returns the key of its access record.
    Raises ``CommandError`` (USAGE)."""
    return repository_name(text).key


def record_key(text: str) -> str:
    """Parses the name of a repository, an account or a group. Raises ``CommandError`` (USAGE)."""
    return repository_key(text) if "/" in text else owner_name(text)


def records(url: str, only: str = "", *, entries: bool = True) -> dict[str, ShownRecord]:
    """Returns all records that the caller may edit, by name. ``only`` selects one of them.
    Without ``entries``, the members, grants and tokens are left out."""
    query = f"entries={ENTRIES_PER_PAGE if entries else 0}"
    if only:
        query += f"&name={quote(only)}"
    path = f"/access?limit={PAGE}&{query}"
    pages = get_pages(url, path, "access records cannot be read", AccessPage)
    found: dict[str, ShownRecord] = {}
    for page in pages:
        for name, each in page["records"].items():
            if name in found:
                _prepend_entries(cast("dict[str, Any]", found[name]), cast("dict[str, Any]", each))
            found[name] = each
    return found


def _prepend_entries(begun: dict[str, Any], rest: dict[str, Any]) -> None:
    """Completes a record that has begun on an earlier page."""
    for field in ENTRIES_MAX.keys() & begun:
        begun[field].update(rest.get(field, {}))
        rest[field] = begun[field]


def roles(url: str, repository: str, account: str = "") -> RepositoryAccess:
    """Returns who has access to a repository, or only the access of ``account``."""
    query = f"account={quote(account)}" if account else f"limit={PAGE}"
    path = f"/repos/{repository}/access?{query}"
    pages = list(get_pages(url, path, repository, RepositoryAccess))
    found = RepositoryAccess(
        repo_id=pages[0]["repo_id"],
        access=[role for page in pages for role in page["access"]],
        next=None,
    )
    if account:
        found["account"] = pages[0].get("account") or account
    return found


def record(url: str, name: str, *, entries: bool = True) -> ShownRecord:
    """Returns the record of one account, group or repository, also by a former name. Raises
    ``CommandError`` if the caller may not see it."""
    found = records(url, name, entries=entries).get(name)
    present = followed(name, found) if found else name
    if present != name:
        return record(url, present, entries=entries)
    if found is not None:
        return found
    if "/" not in name:
        who = get(url, "/whoami").body_as(WhoAmI)
        if who.get("account") == name:
            raise CommandError(
                f"the token {who['name']} may only revoke itself; "
                "this command requires a token created with --may all"
            )
        raise CommandError(
            f"{name} does not exist, or you need an admin's token to see it", Exit.NOT_FOUND
        )
    present = _present_name(url, name)  # the repository may have no record, or a new name
    if present != name:
        return record(url, present, entries=entries)
    who = get(url, "/whoami").body_as(WhoAmI)
    if who["access"] == "tokens" and who["may"] not in ("admin", "operator"):
        raise CommandError(
            f"the token {who['name']} cannot see the settings of {name}; "
            "this command requires a token created with --may all"
        )
    return {}


def followed(name: str, found: ShownRecord) -> str:
    """Returns the present name of the owner whose record this is, and tells the user if it was
    renamed."""
    if "renamed_to" in found:
        request_reporter().warning(f"{name} was renamed to {found['renamed_to']}")
    return found.get("renamed_to", name)


def has_record(url: str, repository: str) -> bool:
    present = _present_name(url, repository)
    return present in records(url, present, entries=False)


def _present_name(url: str, repository: str) -> str:
    return roles(url, repository, "everybody")["repo_id"].lower()


def portions(patch: Patch, existing: Mapping[str, ShownRecord]) -> Iterator[Patch]:
    """Splits a patch into consecutive requests, each of which is atomic. Every request stays within
    a node's limits: a body of 64 KiB, 500 records, and 256 KiB of changed records. A long list of
    members, grants or tokens takes several requests."""
    portion: Patch = {}
    asked = touched = 0
    for name, whole in patch.items():
        size = min(_length(existing.get(name, {})), RECORD_BYTES_MAX)
        for number, each in enumerate(_pieces(whole)):
            length = _length({name: each})
            is_full = (
                asked + length > REQUEST_BYTES_MAX
                or touched + size > TOUCHED_BYTES_MAX
                or len(portion) >= CHANGED_MAX
            )
            if portion and (is_full or number):
                yield portion
                portion = {}
                asked = 0
                touched = 0
            portion[name] = each
            if number:
                size = RECORD_BYTES_MAX
            asked += length
            touched += size
    if portion:
        yield portion


def _pieces(patch: Patch | None) -> Iterator[Patch | None]:
    """Splits one record's patch into requests.
    The first has all other settings, and removals precede other entries."""
    if patch is None or _length(patch) <= PIECE_BYTES_MAX:
        yield patch
        return
    long = {field: patch[field] for field in ENTRIES_MAX if isinstance(patch.get(field), dict)}
    piece = {field: value for field, value in patch.items() if field not in long}
    length = _length(piece)
    entries = [(field, key, value) for field, each in long.items() for key, value in each.items()]
    for field, key, value in sorted(entries, key=lambda entry: entry[2] is not None):
        more = max(_length({key: value}), ENTRY_BYTES_MIN)
        if length + more > REQUEST_BYTES_MAX and piece:
            yield piece
            piece = {}
            length = 0
        piece.setdefault(field, {})[key] = value
        length += more
    yield piece


def _length(value: object) -> int:
    return len(json.dumps(value).encode())


class Kept(NamedTuple):
    """A token, a key or a CI job, by the record and the field that keep it."""

    holder: str
    field: str
    label: str

    @property
    def kind(self) -> str:
        return self.field.removesuffix("s")

    @property
    def shown(self) -> dict[str, str]:
        return {
            self.kind: self.label,
            "repository" if "/" in self.holder else "account": self.holder,
        }


def created_by(everything: Mapping[str, ShownRecord], who: str) -> list[Kept]:
    """Returns the tokens, keys and CI jobs that an account has created for others."""
    renames = renames_in(everything)
    return [
        Kept(name, field, label)
        for name, each in everything.items()
        if name != who
        for field in ("tokens", "keys", "jobs")
        for label, held in cast("dict[str, Any]", each).get(field, {}).items()
        if _is_by(held, who, renames)
    ]


def _is_by(held: ShownToken | ShownKey | ShownJob, who: str, renames: Mapping[str, str]) -> bool:
    """A credential has the name that its creator had at the time
    (``access/credentials/makers.py``)."""
    actor = held.get("by", "").partition("+")[0]
    account = actor.rpartition("/")[0]
    return renames.get(account, account) == who


def renames_in(records: Mapping[str, ShownRecord]) -> dict[str, str]:
    """Maps each former name of an account or a group to the present one."""
    return {
        name: record["renamed_to"] for name, record in records.items() if "renamed_to" in record
    }


@linearizable_reads()
def change_record(
    url: str,
    name: str,
    read: Callable[[], ShownRecord],
    patch_of: Callable[[ShownRecord], Patch],
    failed: str,
    *,
    check_with: str,
    choice: str = "",
) -> tuple[ShownRecord, AccessChanged]:
    """Reads a record, and applies the patch that is computed from it. Starts over if the entries
    that the patch depends on have changed in between. Returns the record that was changed, and the
    node's answer."""

    def attempt() -> tuple[ShownRecord, AccessChanged]:
        found = read()
        patch = {name: patch_of(found)}
        basis = basis_of(patch, lambda _: found)
        answer = change(url, patch, failed, check_with=check_with, basis=basis, choice=choice)
        return found, answer

    return redone(attempt)


def change(
    url: str,
    patch: Mapping[str, Any],
    failed: str,
    *,
    check_with: str,
    wikis: bool = True,
    basis: str = "",
    key: str = "",
    settles_later: bool = False,
    choice: str = "",
    consent: Ask | None = None,
) -> AccessChanged:
    """Applies a patch. ``failed`` and ``check_with`` are texts for error messages. Without
    ``wikis``, the wikis of the patched repositories do not follow. A patch that was computed from a
    record needs a ``basis``: see ``change_record``.

    With ``settles_later``, an account is disabled or removed although others may depend on what it
    has created. ``choice`` is the parameter that revokes or hands over what was made with the
    tokens, logins and roles that the patch ends.

    The answer lacks ``changes`` if the outcome had to be looked up."""
    options = [] if wikis else ["wikis=false"]
    if settles_later:
        options.append("settle_later=true")
    if choice:
        options.append(choice)
    try:
        answer = write(
            url,
            "PATCH",
            f"/access?{'&'.join(options)}" if options else "/access",
            body=dict(patch),
            check_with=check_with,
            if_committed={"changed": True},
            basis=basis,
            key=key,
            consent=consent,
        )
    except Outdated as error:
        raise Outdated(f"{failed}: {error}") from error
    if answer.status == 404:
        raise CommandError(
            f"{failed}: there is no such repository, or you may not read it", Exit.NOT_FOUND
        )
    return settled(answer, failed, AccessChanged)


def check_kind(url: str, name: str, kind: str) -> None:
    """Raises ``CommandError`` if a user is mistaken for a group, or vice versa. Unlisted names are
    accepted, so that an unreadable record can still be removed."""
    found = records(url, name, entries=False).get(name, {}).get("kind", kind)
    if found not in (kind, "removed"):
        raise CommandError(
            f"{name} is a {found}, not a {kind}; see: gitquorum {found} list", Exit.NOT_FOUND
        )


def owned_by(url: str, owner: str) -> list[str]:
    """Returns the repositories that an account or group owns.
    They may have been created before their owner was."""
    return [repo["repo_id"] for repo in each_listed(url, owner=owner)]
