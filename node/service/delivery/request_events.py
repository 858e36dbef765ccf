"""Finds the events of pull requests in a repository's history.

A write of a pull request leaves a note there (``pulls/notes.py``). A push to a branch leaves none,
and knows nothing of pull requests: it gives a ``synchronize`` event for each request that was open
on that branch at that version. So does the note of a push to a proposal. The move of a candidate's
branch gives a ``merge_group`` event. A restore, a recovery and an import write no notes, so they
announce nothing.

A receiver may build whatever it hears of, so it hears nothing of a held proposal
(``pulls/building.py``). For it, the first release opens the pull request, and later ones push.
"""

from collections.abc import Awaitable, Callable, Iterator, Sequence, Set
from typing import NamedTuple

from msgspec.structs import replace

from node.protocol.model.candidate_refs import CandidateName
from node.protocol.model.change import Change, Request
from node.protocol.model.ids import ZERO_OID, Oid, RefName
from node.protocol.model.metadata_refs import PULLS_PREFIX
from node.protocol.model.names import RESTORED_PUSH_KEY_PREFIX
from node.records.access.hooks.hook_events import MERGE_GROUP
from node.records.access.hooks.hooks import Hook
from node.records.access.protection.ref_patterns import lookup
from node.records.access.rules import client_of
from node.records.pulls import notes
from node.records.pulls.building import is_held
from node.records.pulls.notes import Act, Note
from node.records.pulls.records import Summary, branch_ref
from node.service.delivery.events import EventHistory

_OPENED = Act("pull_request", "opened")
_SYNCHRONIZE = Act("pull_request", "synchronize")
_BUILT = Act(MERGE_GROUP, "created")
_REMOVED = Act(MERGE_GROUP, "deleted")
_REMOVED_INDEX = -1
_BUILT_INDEX = -2
"""An event's ID has its index, and the acts of a note count from 1."""

OpenOn = Callable[[Set[str]], Awaitable[Sequence[Summary]]]
"""Returns the open pull requests of these branches."""


class Pushed(NamedTuple):
    """A push to the branch of an open pull request, or the move of its candidate's branch."""

    base: str
    old: Oid
    new: Oid
    candidate: CandidateName | None = None


class RequestEvent(NamedTuple):
    id: str
    """It is the same on every node, and in every attempt."""
    number: int
    act: Act
    cause: Note | Pushed
    by: str
    at_ms: int
    version: int


class RequestHistory:
    """Reads one repository's changes for one hook, in order. It has read those up to ``end``."""

    def __init__(self, hook: Hook, start: int) -> None:
        self.end = start
        self._wanted = hook.request_events
        is_mail = not hook.url
        self._is_for_people = is_mail or hook.format == "slack"
        self._matches = lookup(dict.fromkeys(hook.refs or ("refs/*",), "reported"))
        self._bases: dict[RefName, dict[int, str]] = {}
        """For each branch, the numbers and the bases of its pull requests that are open at
        ``end``."""
        self._imported: set[int] = set()
        """Those among them that an import has brought. Its pushes to them are not announced."""
        self.known_until = start
        """``_bases`` has all branches that are pushed up to this version."""

    async def rewind(self, past: EventHistory, version: int, open_on: OpenOn) -> None:
        """Works out which requests were open at ``end``, from those that are open at a later
        version. Call it before ``read`` gets a change after ``known_until``."""
        first: dict[int, tuple[RefName, str, bool]] = {}
        pushed = set[str]()
        async for change in past.changes(self.end, version):
            for request in change.requests:
                pushed.update(each.ref.removeprefix("refs/heads/") for each in request.updates)
                if note := notes.of(request):
                    base = note.former_base[0] if note.former_base else note.base
                    first.setdefault(note.number, (note.head_ref, base, note.was_open))
        opened = await open_on(pushed)
        present = {each.number: (each.head_ref, each.base, True) for each in opened}
        self._imported = {each.number for each in opened if each.imported}
        self._bases = {}
        self.known_until = version
        for number, (head, base, is_open) in (present | first).items():
            self._set(number, head, base, is_open=is_open)

    def bases_deleted_by(self, change: Change) -> set[str]:
        """A stacked request then gets a new base without a write, and so without a note."""
        updates = (update for request in change.requests for update in request.updates)
        deleted = {update.ref for update in updates if update.new == ZERO_OID}
        if not deleted:
            return set()
        bases = (base for each in self._bases.values() for base in each.values())
        return {base for base in bases if branch_ref(base) in deleted}

    def replace_base(self, former: str, base: str) -> None:
        for bases in self._bases.values():
            bases.update({number: base for number, each in bases.items() if each == former})

    def read(self, change: Change) -> list[RequestEvent]:
        """Returns the events of the change that follows ``end``."""
        self.end = change.position.version
        return [
            RequestEvent(
                id=f"{change.repository} {request.txn} {number} {index}",
                number=number,
                act=act,
                cause=cause,
                by=client_of(request.actor) or request.actor,
                at_ms=request.at_ms,
                version=self.end,
            )
            for request in change.requests
            for number, index, act, cause in self._acts(request)
            if act.event in self._wanted and self._matches(branch_ref(cause.base))
        ]

    def _acts(self, request: Request) -> Iterator[tuple[int, int, Act, Note | Pushed]]:
        """Yields each act with its pull request's number, and its place among that request's
        acts."""
        if note := notes.of(request):
            self._set(note.number, note.head_ref, note.base, is_open=note.state == "open")
            for index, act in enumerate(note.acts, start=1):
                if told := (act, note) if self._is_for_people else _for_programs(act, note):
                    yield note.number, index, *told

        if is_copy(request):
            return
        if MERGE_GROUP in self._wanted:
            yield from _of_candidates(request)
        if note and is_held(note) and not self._is_for_people:
            return
        for update in notes.moves(request):
            if note and note.former_head == ZERO_OID:  # the opening of a proposal
                break
            if update.ref in self._bases and update.new not in (update.old, ZERO_OID):
                for number, base in sorted(self._bases[update.ref].items()):
                    if not (number in self._imported and notes.is_import(request)):
                        yield number, 0, _SYNCHRONIZE, Pushed(base, update.old, update.new)

    def _set(self, number: int, head: RefName, base: str, *, is_open: bool) -> None:
        bases = self._bases.setdefault(head, {})
        bases[number] = base
        if not is_open:
            del bases[number]
        if not bases:
            del self._bases[head]


def _for_programs(act: Act, note: Note) -> tuple[Act, Note] | None:
    """A receiver that knows a proposal learns of its end, with the commit that it knows."""
    if act.action == "released":
        return _SYNCHRONIZE if note.former_release else _OPENED, note
    if not (note.proposal and is_held(note)):
        return act, note
    if act.action == "closed" and note.proposal.released:
        return act, replace(note, head_oid=note.proposal.released)
    return None


def _of_candidates(request: Request) -> Iterator[tuple[int, int, Act, Pushed]]:
    """A write may replace a candidate, so its removals come first. A candidate that goes without a
    write of a record is an imported one."""
    if not any(update.ref.startswith(PULLS_PREFIX) for update in request.updates):
        return
    moves = [(name, each) for each in request.updates if (name := CandidateName.parse(each.ref))]
    for name, update in moves:
        if update.deletes:
            yield (
                name.number,
                _REMOVED_INDEX,
                _REMOVED,
                Pushed(name.base, update.old, ZERO_OID, name),
            )
    for name, update in moves:
        if update.new not in (update.old, ZERO_OID):
            yield name.number, _BUILT_INDEX, _BUILT, Pushed(name.base, update.old, update.new, name)


def is_copy(request: Request) -> bool:
    """Whether a recovery or a restore only puts back what was pushed before."""
    return bool(request.parent) or (request.key or "").startswith(RESTORED_PUSH_KEY_PREFIX)
