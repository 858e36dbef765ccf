"""Remembers which diff each possible reviewer was last shown.

``gh pr review --approve`` names no commit, and may reach another node than ``gh pr diff`` has. So
the diff is noted in the pull request's record, which costs one write for each reviewer and diff.
That write is the cluster's own, and nobody sees it: it has no event, and no time of update.

The diff is shown only after that write. Otherwise the reviewer would pass for one who has seen no
diff, and approve a later commit. A comparison and git show the same change without a write.
"""

from contextlib import suppress
from dataclasses import dataclass

from msgspec.structs import replace

from node.common.ports.errors import NodeError, ReadUnavailable
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.features import Feature
from node.protocol.model.names import RepositoryName
from node.protocol.model.register import Register
from node.records.access.rules import Credential, Right, Who
from node.records.pulls import people
from node.records.pulls.commits import Diff
from node.records.pulls.edits import Edited
from node.records.pulls.records import READINGS_MAX, Pull, Reading
from node.service.access.authorizer import Access
from node.service.metadata.store import MetadataStore
from node.service.pulls.reads import head_tip
from node.service.pulls.store import PullStore, written_refs
from node.service.pulls.writes import Attempt, Caller, PullWriter, Written, as_cluster
from node.service.routing import require_local


@dataclass(frozen=True, slots=True)
class Readings:
    store: PullStore
    writer: PullWriter
    metadata: MetadataStore
    access: Access

    def last_shown(self, pull: Pull, login: str) -> Diff | None:
        for each in pull.readings:
            if people.is_among(self.access.state, login, [each.login]):
                return Diff(each.fork, each.head)
        return None

    def are_noted(self, register: Register, pull: Pull, who: Who) -> bool:
        """Whether this client's account could approve, with any of its credentials. A closed
        request can be reopened, and its diff does not say that it is closed."""
        state = self.access.state
        return (
            pull.state != "merged"
            and not self.access.open
            and Feature.READINGS.allowed_at(state.level)
            and people.is_account(state, who)
            and not people.is_among(state, people.login_of(who), [pull.author])
            and people.may_write(state, people.login_of(who), register.repository)
            and not state.repository(register.repository).archived
        )

    async def note(
        self, name: RepositoryName, by: Credential, pull: Pull, who: Who, diff: Diff
    ) -> None:
        """Raises ``ReadUnavailable`` if the write fails, and ``Elsewhere`` on a read replica."""
        reading = Reading(people.login_of(who), diff.fork, diff.head)
        if self.last_shown(pull, reading.login) == diff:
            return

        async def once(attempt: Attempt) -> Written[None] | None:
            return await self._write(attempt, pull.number, reading)

        with suppress(NodeError):
            await require_local(name.key)
            written = await self.writer.run(Caller(name, by, is_cluster=True), Right.READ, once)
            if written.outcome is None or written.outcome.kind is OutcomeKind.COMMITTED:
                return
        raise ReadUnavailable(
            f"the repository takes no writes now, so it cannot note which diff of #{pull.number} "
            f"you have read; try again, or compare {pull.base}...{pull.branch or pull.head_oid}"
        )

    async def _write(self, attempt: Attempt, number: int, reading: Reading) -> Written[None] | None:
        register = attempt.register
        stored = await self.store.get(register, number)
        pull = stored.pull
        if pull.state == "merged" or reading in pull.readings:
            return Written(None, register, None)
        state = self.access.state
        others = [
            each
            for each in pull.readings
            if not people.is_among(state, each.login, [reading.login])
        ]
        # Each write records the head, together with who may read it now.
        tip = head_tip(register, pull) if pull.is_open else None
        head = tip or pull.head_oid
        edited = Edited(replace(pull, head_oid=head, readings=(*others, reading)[-READINGS_MAX:]))

        await attempt.turns.take_hidden(written_refs(stored, edited, None))
        prepared = await self.store.prepare(register, attempt.now_ms, stored, edited)
        outcome = await self.metadata.submit(
            attempt.caller.name, as_cluster, register, prepared.built, atomic=True
        )
        if outcome.kind is OutcomeKind.COMMITTED:
            prepared.remember()
        return None if outcome.kind is OutcomeKind.REJECTED else Written(None, register, outcome)
