"""The access log as a page, newest entry first. It has the entries of ``GET /access/log``, but
never a token's hash.

Only the days are found by an index. The other filters are applied while the log is read, so one
page reads a limited part, and the next continues.
"""

import asyncio
from collections.abc import Callable, Iterable, Iterator, Sequence
from datetime import UTC, date, datetime, time
from functools import partial
from math import inf
from typing import Any, NamedTuple, Self
from urllib.parse import urlencode

from api.access_log import visible_changes
from api.freshness import VERSION_MAX
from api.web.page_request import PAGE_ROWS, Page, PageRequest
from node.common.period import Period
from node.common.ports.errors import HistorySkipped, RepositoryAbsent
from node.records.access.descriptions import words
from node.records.access.hooks.hooks import Hook, short_name
from node.records.access.log import RecordChange, Selection, concerns, hooked_by
from node.records.access.records import ACCESS_REPOSITORY, for_logs
from node.service.facade import Service
from node.service.read.reads import Consistency

FIELDS = ("account", "record", "q", "from", "to")
FIELD_LENGTH_MAX = 200
READS_MAX = 16
"""One page reads at most this many pages of ``AccessLogReader``."""
PASSING_S = 1.0
"""For this long, those without any entry do not count. Each mark of a viewed file is a version."""
LINES_SHOWN = 10
"""The lines of one entry that are shown. An import can change thousands of grants at once."""
DAY_MS = 86_400_000


class Entry(NamedTuple):
    change: RecordChange
    lines: list[str]

    @property
    def record(self) -> str:
        """The record's name. That of a push mirror begins like a webhook's, so it is replaced."""
        record = self.change.after or self.change.before
        if isinstance(record, Hook) and record.is_mirror:
            return f"{record.noun} {short_name(self.change.name)}"
        return self.change.name


class Filter(NamedTuple):
    accounts: Sequence[str]
    """All names of the selected account, or none."""
    record: Callable[[RecordChange], bool]
    text: str
    period: Period

    @classmethod
    def of(cls, service: Service, fields: dict[str, str]) -> Self:
        """Raises ``ValueError`` if a day is not valid."""
        since_ms = _start_ms(fields["from"]) if fields["from"] else -inf
        until_ms = _start_ms(fields["to"]) + DAY_MS if fields["to"] else inf
        accounts = (
            service.access.state.all_names(fields["account"].lower()) if fields["account"] else ()
        )
        return cls(
            accounts,
            _about(service, fields["record"].lower().rstrip("/")),
            fields["q"].casefold(),
            Period(since_ms, until_ms),
        )

    def entries(self, changes: Iterable[RecordChange]) -> Iterator[Entry]:
        for change in filter(self._matches, changes):
            lines = [line for line in _lines(change) if self.text in line.casefold()]
            if lines:
                yield Entry(change, lines)

    def _matches(self, change: RecordChange) -> bool:
        return (not self.accounts or concerns(change, *self.accounts)) and self.record(change)


async def show(req: PageRequest) -> Page:
    """Lists the matching entries. The query parameter ``until`` is the newest version to show,
    and ``former`` selects the log from before so many restores."""
    fields = {name: req.query(name).strip()[:FIELD_LENGTH_MAX] for name in FIELDS}
    req.old = not await req.service.access.try_refresh()
    try:
        wanted = Filter.of(req.service, fields)
        problem = ""
    except ValueError:
        wanted = None
        problem = "Write each day as YYYY-MM-DD, such as 2026-03-17."
    if wanted and wanted.period.since_ms >= wanted.period.until_ms:
        wanted = None
        problem = "The first day is after the last day."
    notes: list[str] = []
    former_count = req.service.access_log.former_count if req.is_admin else 0
    former = req.number("former", 0, former_count)
    entries, older = await _search(req, wanted, former, notes) if wanted else ([], None)
    query = urlencode({name: value for name, value in fields.items() if value})
    values: dict[str, Any] = {
        "entries": entries,
        "older": older,
        "former": former,
        "has_earlier": former < former_count,
        "fields": fields,
        "query": query,
        "problem": problem,
        "notes": list(dict.fromkeys(notes))[:LINES_SHOWN],
        "SHOWN": LINES_SHOWN,
    }
    return req.page(
        "admin_log.html", "Access log", status=400 if problem else 200, tab="admin", **values
    )


async def _search(
    req: PageRequest, wanted: Filter, former: int, notes: list[str]
) -> tuple[list[Entry], int | None]:
    """Returns one page of entries, and the version at which the next page continues.
    A version is never split. Warnings about the clocks are added to ``notes``."""
    log = req.service.access_log
    found = list[Entry]()
    try:
        register = await req.service.reads.read(ACCESS_REPOSITORY, Consistency.LOCAL)
    except RepositoryAbsent:
        return [], None
    if former:
        read = partial(log.former_backward, former)
        until = req.number("until", 0, VERSION_MAX)
    else:
        read = partial(log.backward, register)
        until = req.number("until", 0, register.position.version) or register.position.version
    now = asyncio.get_running_loop().time
    passes_until = now() + PASSING_S
    is_first = True
    reads = 0
    while reads < READS_MAX:
        try:
            page = await read(until, wanted.period, client=req.client)
        except HistorySkipped:
            if is_first:
                raise
            break  # the next page explains the gap
        is_first = False
        if page.changes or now() > passes_until:
            reads += 1
        notes += page.notes
        visible = await visible_changes(req.service, req.who, page.changes)
        for entry in await asyncio.to_thread(list, wanted.entries(reversed(visible))):
            if len(found) >= PAGE_ROWS and entry.change.version != found[-1].change.version:
                return found, entry.change.version
            found.append(entry)
        if page.next is None:
            return found, None
        until = page.next
    return found, until


def _about(service: Service, name: str) -> Callable[[RecordChange], bool]:
    """Selects the changes to a record, under any of its names. An owner's name also selects its
    repositories, and a repository's name its own webhooks."""
    access = service.access.state
    owner, slash, rest = name.partition("/")
    if not name:
        return lambda _: True
    owners = access.all_names(owner)
    if not slash:
        return lambda change: any(
            each.partition("/")[0] in owners for each in (change.name, *hooked_by(change))
        )
    selected = Selection.of(access.lists, owners, name, service.directory.aliases)
    own = frozenset(
        each for each in selected.patterns if "/" in each and each.endswith("*") == (rest == "*")
    )
    return lambda change: change.name == name or selected._replace(patterns=own).has(change)


def _lines(change: RecordChange) -> list[str]:
    if change.problem:
        return [change.problem]
    before, after = (
        None if record is None else for_logs(record) for record in (change.before, change.after)
    )
    return [*words(before, after), *_arming(change)] or ["no visible setting changed"]


def _arming(change: RecordChange) -> list[str]:
    """Says whether a push mirror was paused or resumed, which none of its settings shows."""
    before, after = change.before, change.after
    if isinstance(before, Hook) and isinstance(after, Hook) and before.armed != after.armed:
        return ["resumed" if after.armed else "paused"]
    return []


def _start_ms(day: str) -> int:
    return int(datetime.combine(date.fromisoformat(day), time(), UTC).timestamp()) * 1000
