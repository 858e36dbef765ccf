"""Reads and writes which files a reviewer has viewed (``records/pulls/viewed_files.py``)."""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Sequence

from node.common.pacing import Pacing
from node.common.ports.errors import Busy
from node.protocol.features import Feature
from node.protocol.model.register import Register
from node.records.access.records import SYSTEM, RecordRefused
from node.records.access.rules import SELF, Credential, Right, Who
from node.records.access.state import AccessState
from node.records.catalog.repositories import cluster_tag
from node.records.catalog.repository_edits import Tags
from node.records.pulls import muting, people, viewed_files
from node.records.pulls.commits import Diff
from node.records.pulls.records import Pull
from node.records.pulls.viewed_files import Marks
from node.service.access.authorizer import Access
from node.service.records.writer import RecordWriter

BURST = viewed_files.FILES_MAX
INTERVAL_S = 60.0
"""After so many writes at once, an account gets one in each interval on a node. Every node keeps
each write for good, and the readers of the access log must pass over it."""
WAIT_S_MAX = 10.0

Unchanged = Callable[[Diff, Diff], Awaitable[Collection[str]]]
"""Returns the keys of the files whose change is the same in an earlier and in a later diff."""


class ViewedFiles:
    def __init__(self, access: Access, writer: RecordWriter) -> None:
        self._access = access
        self._writer = writer
        self._pacing = Pacing(share=1.0, credit_s=BURST * INTERVAL_S)

    def has_marks(self, who: Who) -> bool:
        state = self._access.state
        return people.is_account(state, who) and Feature.VIEWED_FILES.allowed_at(state.level)

    async def of(self, who: Who, pull: Pull, diff: Diff, unchanged: Unchanged) -> Marks:
        """Returns what this client's account has viewed of ``diff``."""
        key = muting.key_of(pull)
        marks = viewed_files.marks_of(self._access.state, who.holder, key) or Marks(key, diff)
        if marks.diff == diff:
            return marks
        return marks.moved_to(diff, set(await unchanged(marks.diff, diff)))

    async def mark(
        self,
        by: Credential,
        register: Register,
        pull: Pull,
        diff: Diff,
        unchanged: Unchanged,
        *,
        viewed: Sequence[str],
        unviewed: Collection[str],
    ) -> None:
        """The marks that were made in another diff move to this one, if they still hold.
        Raises ``NodeError``, ``AccessRefused``, ``RecordRefused``."""
        access = self._access
        await access.require(by, Right.READ, register.repository)
        who = await access.require(by, Right.WRITE, SELF)
        if not self.has_marks(who):
            refusal = Feature.VIEWED_FILES.refusal("marking a file as viewed", access.state.level)
            raise RecordRefused(refusal or "only an account can mark a file as viewed")
        account = who.holder
        key = muting.key_of(pull)
        await self._wait_for_turn(account)
        await access.refresh()
        earlier = viewed_files.marks_of(access.state, account, key)
        if earlier and earlier.diff.head == pull.head_oid != diff.head:
            # A tab from before the last push must not end the marks of the present diff.
            same = frozenset(await unchanged(diff, earlier.diff))
            viewed = [each for each in viewed if each in same]
            unviewed = same.intersection(unviewed)
            diff = earlier.diff
        kept = dict[Diff, Collection[str]]()
        if earlier and earlier.diff != diff:
            kept[earlier.diff] = frozenset(await unchanged(earlier.diff, diff))

        def edit(state: AccessState) -> Tags:
            if state.user(account) is None:
                raise RecordRefused(f"{account} has just been renamed or removed: try again")
            marks = viewed_files.marks_of(state, account, key) or Marks(key, diff)
            if marks.diff in kept:
                marks = marks.moved_to(diff, kept[marks.diff])
            elif marks.diff != diff:
                raise Busy("another tab has just marked files of another diff: try again")
            records = viewed_files.storing(state, account, marks.changed(viewed, unviewed))
            return {cluster_tag(name): blob for name, blob in records.items()}

        await self._writer.change(SYSTEM, edit, refreshed=True)

    async def _wait_for_turn(self, account: str) -> None:
        wait_s = self._pacing.wait_s(account)
        if wait_s > WAIT_S_MAX:
            raise Busy(
                f"this account has used up its {BURST:,} marks, and regains one each minute: "
                "try again then"
            )
        self._pacing.charge(account, INTERVAL_S)
        await asyncio.sleep(wait_s)
