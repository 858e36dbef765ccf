"""Checks that an intent still speaks for its giver.

It does while the credential with which it was given may merge into the base, and while the head is
what the giver has agreed to. The giver's own pushes are agreed to. Any other push is only if an
approval would survive it. A credential of the giver that may not write the base counts as another
person's, or it could land anything in this way.

A rewritten base ends an intent, because the merge could bring back what was removed from it.
A rename keeps an intent. An undeletion does not, because nobody expects a merge then. What the
history no longer shows counts against the intent.
"""

from collections.abc import Collection
from contextlib import aclosing, suppress

from node.cluster.replica.history import HistoryReader
from node.common.ports.errors import EditRefused, HistorySkipped
from node.protocol.model.change import RefUpdate
from node.protocol.model.ids import Oid
from node.protocol.model.register import Register
from node.records.access.merge_settings import merge_settings
from node.records.access.protection.protect import refused
from node.records.access.rules import AccessRefused, Credential, Right, Ruling, Who, right_of
from node.records.catalog.repositories import Event
from node.records.pulls import notes, people
from node.records.pulls.commits import Commits, Diff
from node.records.pulls.intents import Why
from node.records.pulls.records import Intent, Method, Pull
from node.service.access.authorizer import Access
from node.service.pulls.approvals.pushers import moves_of

CHANGES_MAX = 65_536
"""How many changes one search reads."""


def credential_of(intent: Intent) -> Credential:
    if intent.token_sha256:
        return Credential(sha256=intent.token_sha256)
    return Credential(actor=intent.actor)


class IntentChecks:
    """Methods raise ``NodeError``."""

    def __init__(self, history: HistoryReader, access: Access) -> None:
        self._history = history
        self._access = access

    async def giver(self, register: Register, pull: Pull, intent: Intent) -> Who | Why:
        """Returns the giver with the rights of now, or else why the intent ends."""
        decision = await self._access.decide(
            credential_of(intent), Right.WRITE, register.repository
        )
        if decision.answer is Ruling.UNKNOWN:
            raise AccessRefused(decision)
        if decision.answer is not Ruling.ALLOWED:
            return Why("rights", self._why_refused(register, intent, decision.who))
        if refusal := self.refusal(register, pull, decision.who):
            return Why("rights", refusal)
        return decision.who

    async def holder(self, register: Register, pull: Pull) -> str:
        """Returns the giver's present name, or an empty string if the intent may be about to
        end."""
        intent = pull.intent
        if intent is None or intent.head != pull.head_oid:
            return ""
        if isinstance(await self.giver(register, pull, intent), Why):
            return ""
        return people.present(self._access.state, intent.giver)

    def _why_refused(self, register: Register, intent: Intent, who: Who) -> str:
        """The decision's own reason names the repository by its ID, which may be an old name."""
        if self._access.state.repository(register.repository).archived:
            return "The repository was archived"
        if who.problem:
            return f"It was asked for with {intent.actor}: {who.problem}"
        return f"It was asked for with {intent.actor}, which may no longer write here"

    async def require_method(self, register: Register, method: Method) -> None:
        """Raises ``EditRefused`` unless the repository allows the method."""

        def refusal() -> str:
            return merge_settings(self._access.state, register.repository).refusal(method)

        if refusal():
            await self._access.try_refresh()  # the method may have just been allowed
        if why := refusal():
            raise EditRefused(why)

    def refusal(self, register: Register, pull: Pull, who: Who) -> str:
        """Returns why this writer may not merge anything into the base, or an empty string."""
        if self._access.open:
            return ""
        if refusal := people.why_not_merger(self._access.state, who, pull):
            return refusal
        base = pull.base_ref
        found = refused(
            self._access.state,
            who,
            register.repository,
            register.head,
            [RefUpdate(base, pull.base_oid, pull.head_oid)],
            register.refs,
            merged=base,
        )
        return f"{pull.base} is {found.anyway[base]}" if base in found.anyway else ""

    async def objection(
        self, register: Register, pull: Pull, intent: Intent, commits: Commits
    ) -> Why | None:
        """Returns why the intent does not survive what has happened since it was stored."""
        if intent.labeled != register.labeled and not await self._is_only_renamed(register, intent):
            return Why("restored")
        if pull.head_oid == intent.head:
            return None
        actors = await self._actors(register, pull, intent)
        if actors and all(self._is_giver(register, pull, intent, each) for each in actors):
            return None
        if await _is_same_change(register, pull, intent, commits):
            return None
        who = ", ".join(actors) or "Somebody"
        detail = f"{who} pushed to {pull.head}, and {intent.giver} has not agreed to the result"
        return Why("pushed", detail)

    async def is_base_rewritten(
        self, register: Register, pull: Pull, forks: Collection[Oid], commits: Commits
    ) -> bool:
        """Whether the base has lost the commit from which the agreed diff begins. ``forks`` are
        the present merge bases."""
        assert pull.intent is not None
        fork = Oid(pull.intent.fork)
        if not fork or fork in forks:
            return False
        return await commits.fork(register, pull.base_oid, fork) != fork

    async def _is_only_renamed(self, register: Register, intent: Intent) -> bool:
        versions = _since(register, intent)
        if len(versions) > CHANGES_MAX:
            return False
        with suppress(HistorySkipped):
            async with aclosing(self._history.forward(register, versions)) as entries:
                async for entry in entries:
                    label = entry.change.requests[0].label
                    if label and Event.of(label.text).action != "renamed":
                        return False
            return True
        return False

    async def _actors(self, register: Register, pull: Pull, intent: Intent) -> list[str]:
        """Returns the credentials that have pushed since the agreed head, if all are known."""
        actors: dict[str, None] = {}
        versions = _since(register, intent)[-CHANGES_MAX:]
        with suppress(HistorySkipped):
            async with aclosing(self._history.backward(register, versions)) as entries:
                async for entry in entries:
                    for request, update in moves_of(entry.change, pull.head_ref):
                        actors |= dict.fromkeys(notes.actors_of(request))
                        if update.old == intent.head:
                            return list(actors)
        return []

    def _is_giver(self, register: Register, pull: Pull, intent: Intent, actor: str) -> bool:
        if self._access.open:
            return True
        access = self._access.state
        who = self._access.judge(Credential(actor=actor), Right.WRITE, register.repository).who
        return (
            people.is_among(access, people.login_of(who), [intent.giver])
            and right_of(access, who, register.repository) >= Right.WRITE
            and not self.refusal(register, pull, who)
        )


def _since(register: Register, intent: Intent) -> range:
    return range(intent.version + 1, register.position.version + 1)


async def _is_same_change(register: Register, pull: Pull, intent: Intent, commits: Commits) -> bool:
    if not intent.fork:
        return False
    agreed = Diff(intent.fork, intent.head)
    assessment = await commits.assess(register, pull.base_oid, pull.head_oid, [agreed])
    if agreed in assessment.outgrown and intent.method != "squash":
        return False
    return agreed in assessment.equal and agreed not in assessment.displaced
