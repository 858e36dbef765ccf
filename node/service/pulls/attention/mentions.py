"""Finds the mentions that a write adds, and refuses a write whose mentions would tell nobody
because they exceed a limit. So the writer knows, and nothing is dropped later.

Each node counts for itself, in memory. A guest's names all count, so that no refusal reveals which
accounts exist.
"""

import asyncio
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from cachetools import LRUCache

from node.common.ports.errors import EditRefused
from node.protocol.model.register import Register
from node.records.access.mail import address_for
from node.records.access.rules import Who, is_guest
from node.records.catalog.mail import mail_since_ms
from node.records.pulls import people
from node.records.pulls.edits import Edited
from node.records.pulls.mentions import MENTIONS_MAX, all_mentioned_names
from node.records.pulls.owners.names import OwnerNames
from node.records.pulls.review_requests import may_be_asked
from node.service.access.authorizer import Access
from node.service.pulls.store import PullStore, StoredPull

HOURLY_MAX = 100
"""How many accounts and groups one writer can mention in one hour of the clock, if mail is on."""
NAMES_MAX = 1000
"""How many names are looked up for one write, including those that do not exist."""
HOUR_MS = 3_600_000
COUNTS_MAX = 2000


class NewMentions(NamedTuple):
    names: tuple[str, ...] = ()
    """The present names of the accounts and groups."""
    counted: int = 0
    """How many of them count toward ``HOURLY_MAX``."""


class Mentions:
    def __init__(self, store: PullStore, access: Access) -> None:
        self._store = store
        self._access = access
        self._counts = LRUCache[tuple[str, int], int](COUNTS_MAX)

    async def admit(
        self, register: Register, who: Who, now_ms: int, before: StoredPull | None, edited: Edited
    ) -> NewMentions:
        """Raises ``EditRefused``, and ``NodeError`` if the former texts cannot be read."""
        texts = await self._changed_texts(register, before, edited)
        if not texts or self._access.open:
            return NewMentions()
        added = await asyncio.to_thread(lambda: dict(_added_in(texts)))
        if len(added) > NAMES_MAX:
            raise EditRefused(
                f"one write can have {NAMES_MAX:,} different names after an @: "
                "put some of them into backticks"
            )

        access = self._access.state
        repository = register.repository
        for_guest = is_guest(access, who.holder, repository)
        owners = OwnerNames(access, repository)
        uncounted = {people.present(access, each) for each in (who.holder, edited.pull.author)}
        names = []
        count = 0
        for typed, is_beyond in added.items():
            name = owners.resolve(f"@{typed}")
            if name and not may_be_asked(access, repository, name):
                name = None
            if is_beyond and (name or for_guest):
                raise EditRefused(
                    f"a text can mention {MENTIONS_MAX} names, so @{typed} would not be told: "
                    "mention a group, or put some of the names into backticks"
                )
            if name:
                names.append(name)
            gets_mail = name and (address_for(access, name) or not access.user(name))
            if (gets_mail or for_guest) and (name or typed) not in uncounted:
                count += 1

        used = self._counts.get(self._key(who, now_ms), 0)
        if count and used + count > HOURLY_MAX and mail_since_ms(access.lists):
            raise EditRefused(
                f"you can mention {HOURLY_MAX} people or groups in an hour, and have mentioned "
                f"{used}: mention fewer, or send this in {_minutes_left(now_ms)} min"
            )
        return NewMentions(tuple(names), count)

    def charge(self, who: Who, now_ms: int, mentions: NewMentions) -> None:
        """Call this once the write may have happened."""
        if mentions.counted:
            key = self._key(who, now_ms)
            self._counts[key] = self._counts.get(key, 0) + mentions.counted

    def _key(self, who: Who, now_ms: int) -> tuple[str, int]:
        return people.identity(self._access.state, people.login_of(who)), now_ms // HOUR_MS

    async def _changed_texts(
        self, register: Register, before: StoredPull | None, edited: Edited
    ) -> list[tuple[str, str]]:
        """Returns the former and the new value of each changed text that may mention somebody."""
        written = [each for each in edited.comments if "@" in each.body]
        former = {}
        if before and written:
            ids = {each.id for each in written}
            former = {
                each.id: each.body for each in await self._store.comments(register, before, ids)
            }
        texts = [(former.get(each.id, ""), each.body) for each in written]
        description = before.pull.body if before else None
        texts.append((description or "", edited.pull.body or ""))
        return [(old, new) for old, new in texts if old != new and "@" in new]


def _added_in(texts: Sequence[tuple[str, str]]) -> Iterator[tuple[str, bool]]:
    """Yields each new name, with whether it comes after ``MENTIONS_MAX`` others."""
    for old, new in texts:
        earlier = set(all_mentioned_names(old))
        for place, name in enumerate(all_mentioned_names(new)):
            if name not in earlier:
                yield name, place >= MENTIONS_MAX


def _minutes_left(now_ms: int) -> int:
    return (HOUR_MS - now_ms % HOUR_MS) // 60_000 + 1
