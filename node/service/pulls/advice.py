"""What a push and the pages of branches and commits say about pull requests. Nothing here writes,
and the caller checks rights."""

from collections.abc import Sequence, Set
from itertools import chain

from node.protocol.model.ids import RefName
from node.protocol.model.register import Register
from node.records.access.protection.protect import lists_client, needs_review
from node.records.access.rules import Who, right_of
from node.records.pulls.picks import KINDS, Kind, Original
from node.records.pulls.records import Pull, Summary
from node.service.access.authorizer import Access
from node.service.pulls.reads import PullReader
from node.service.pulls.store import CLOSED_REFS, OPEN_REFS

LANDINGS_MAX = 8
"""How many of the merges that follow a commit are examined. All but one may be of a stack."""
PICKS_MAX = 20


class Advice:
    """Methods raise ``NodeError``."""

    def __init__(self, reader: PullReader, access: Access) -> None:
        self._reader = reader
        self._access = access

    async def open_by_head(self, register: Register) -> dict[str, list[Summary]]:
        found: dict[str, list[Summary]] = {}
        for each in await self._reader.open_summaries(register):
            found.setdefault(str(each.head), []).append(each)
        return found

    async def open_numbers(self, register: Register, heads: Set[str]) -> dict[str, list[int]]:
        """Returns the numbers of these branches' open pull requests, as cheaply as a push needs."""
        found: dict[str, list[int]] = {}
        for each in await self._reader.store.open_on(register, heads):
            found.setdefault(str(each.head), []).append(each.number)
        return found

    def has_closed(self, register: Register) -> bool:
        return any(ref in register.refs for ref in CLOSED_REFS)

    async def landed_by(self, register: Register, line: Sequence[str]) -> list[Pull]:
        """Returns the pull requests that have merged the first commit of ``line``. Its nearest
        descendants follow, each after its parents. A pull request has merged the commit if the
        base's new tip is among them, and its former tip is not."""
        places = {oid: at for at, oid in enumerate(line)}
        entries = [
            entry
            for entry in await self._reader.store.entries(register, CLOSED_REFS)
            if entry.summary.commit in places
        ]
        entries.sort(key=lambda entry: places[entry.summary.commit or ""])
        stored = await self._reader.store.load(register, entries[:LANDINGS_MAX])
        return [each.pull for each in stored if each.pull.base_oid not in places]

    async def picks_of(self, register: Register, *originals: Original) -> list[tuple[Kind, Pull]]:
        """Returns the latest open or merged pull requests that revert or copy an original.
        The name of a head says which records are worth reading."""
        prefixes = tuple(f"{each.topic(kind)}-" for each in originals for kind in KINDS)

        def is_named(summary: Summary) -> bool:
            name = summary.proposal.topic if summary.proposal else str(summary.head)
            return f"{name}-".startswith(prefixes)

        store = self._reader.store
        indexes = await store.indexes(register, (*OPEN_REFS, *CLOSED_REFS))
        named = filter(is_named, chain.from_iterable(indexes))
        numbers = sorted(each.number for each in named if each.state != "closed")
        pulls = [(await store.get(register, number)).pull for number in numbers[-PICKS_MAX:]]
        kinds = ((each.kind_of(pull), pull) for pull in pulls for each in originals)
        return [(kind, pull) for kind, pull in kinds if kind]

    def needs_request(self, register: Register, who: Who, ref: RefName) -> bool:
        """Whether this client can move the branch only by merging a pull request."""
        state = self._access.state
        has = right_of(state, who, register.repository)
        rules = self._reader.rules_on(register, ref)
        return any(needs_review(state, who, has, rule.protection) for rule in rules)

    def needs_statuses(self, register: Register, who: Who, ref: RefName) -> bool:
        rules = self._reader.rules_on(register, ref)
        return bool(self._reader.required_statuses(register, who, rules))

    def is_reserved(self, register: Register, who: Who, ref: RefName) -> bool:
        """Whether a rule keeps the branch for some writers, and this client is not among them."""
        return any(
            "write" not in rule.protection.push
            and not self._lists(register, who, rule.protection.push)
            for rule in self._reader.rules_on(register, ref)
        )

    def _lists(self, register: Register, who: Who, names: Sequence[str]) -> bool:
        state = self._access.state
        return lists_client(state, who, right_of(state, who, register.repository), names)
