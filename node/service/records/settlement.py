"""Revokes or hands over what was made with the tokens, logins and roles that an edit ends
(``access/offboarding/offspring.py``).

The first step is written together with the edit, and is normally the only one. Afterwards the node
looks again, because something may have been created since it read the records. Nothing can be
created later than the edit (``edit.authority``). The caller needs no right to the things
themselves, and may have lost its credential by then.
"""

import asyncio
import secrets
from collections import defaultdict
from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing
from dataclasses import dataclass
from functools import partial

from node.common.ports.errors import Busy, NodeError
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.ids import RepoId
from node.records.access.changes import SettingChange, changes_of
from node.records.access.credentials.makers import parents_of
from node.records.access.edit import CHANGED_BYTES_MAX, edited, storable
from node.records.access.offboarding.credentials import TrashSearch
from node.records.access.offboarding.effects import Effect, Patch, joined, replacement_advice
from node.records.access.offboarding.endings import Ending
from node.records.access.offboarding.offspring import Offspring
from node.records.access.parts import ID_BYTES
from node.records.access.records import RecordRefused, tag_of
from node.records.access.rules import Credential, Who
from node.records.access.state import AccessState
from node.records.catalog.backup_schedules import BUCKET_KEY, encode
from node.records.catalog.repositories import cluster_tag
from node.records.catalog.repository_edits import Tags, touched
from node.service.access.authorizer import Access
from node.service.offboarding.trash import trash_changes, trash_patched
from node.service.records.writer import NotWritten, RecordWriter
from node.service.write.request import always

STEP_MAX = 100
"""How many things one write revokes or hands over."""
STEPS_MAX = 1000
LISTED_MAX = 1000
"""How many effects and changes are reported."""
PAUSE_EVERY = 200
"""After examining this many things, the search lets other tasks run."""


@dataclass(frozen=True, slots=True)
class Choice:
    """What is to happen to the things that others may depend on."""

    revoke: bool = False
    successor: str = ""

    @property
    def is_made(self) -> bool:
        return self.revoke or bool(self.successor)

    def __post_init__(self) -> None:
        if self.revoke and self.successor:
            raise RecordRefused("choose either revoking or handing over, not both")


NO_CHOICE = Choice()


class Settlement:
    """Belongs to one edit. ``begin`` is called for each attempt to write that edit."""

    def __init__(
        self,
        access: Access,
        writer: RecordWriter,
        trash: TrashSearch,
        choice: Choice,
        *,
        is_strict: bool,
    ) -> None:
        """With ``is_strict``, nothing at all is revoked without a choice."""
        self._access = access
        self._writer = writer
        self._trash = trash
        self._choice = choice
        self._is_strict = is_strict
        self._endings: list[Ending] = []
        self._revoked: list[Ending] = []
        self._caller: Who | None = None
        self._is_admin = False
        self.effects: dict[str, Effect] = {}
        self.changes: list[SettingChange] = []

    def begin(
        self, access: AccessState, endings: Sequence[Ending], caller: Who, *, is_admin: bool
    ) -> None:
        """Raises ``RecordRefused`` for a successor that cannot take over."""
        self._endings = list(endings)
        self._revoked = []
        self._caller = caller
        self._is_admin = is_admin
        self.effects = {}
        self.changes = []
        successor = self._choice.successor
        if not (endings and successor):
            return
        if not is_admin and successor != caller.holder:
            raise RecordRefused(
                f"only a cluster admin can hand over to another account: choose {caller.holder}"
            )
        user = access.user(successor)
        if any(each.kind == "role" and each.account == successor for each in endings):
            raise RecordRefused(f"{successor} loses the role: hand over to another account")
        if user is None or user.disabled:
            raise RecordRefused(
                f"cannot hand over to {successor}: choose another account, which must be enabled"
            )

    @property
    def is_needed(self) -> bool:
        return bool(self._endings)

    async def check(self, after: AccessState, by: Credential, *, dry_run: bool) -> None:
        """Raises ``RecordRefused`` unless the choice settles everything. A dry run lists the
        effects. ``after`` has the edit applied."""
        if not (dry_run or self._choice.successor):
            self._check_own_token(after, by)
        for ending in () if self._choice.revoke else self._endings:
            async with aclosing(self._effects(after, [ending])) as effects:
                async for effect in effects:
                    self._check_effect(ending, effect)
        if dry_run:
            async with aclosing(self._effects(after, self._endings)) as effects:
                async for effect in effects:
                    self._list(effect)
                    if len(self.effects) > LISTED_MAX:
                        break

    def _check_effect(self, ending: Ending, effect: Effect) -> None:
        if self._choice.successor and effect.obstacle:
            raise RecordRefused(
                f"cannot hand over {effect.text}: {effect.obstacle}; give that role first, or "
                "choose a cluster admin"
            )
        needs_choice = effect.needs_choice or (self._is_strict and effect.revocable)
        if needs_choice and not self._choice.is_made:
            raise RecordRefused(
                f"others may depend on {effect.text}: first choose between {ending.command} "
                f"--revoke and {ending.command} --hand-over ACCOUNT, or add the parameter revoke "
                "or hand_over to PATCH /access"
            )

    def _check_own_token(self, after: AccessState, by: Credential) -> None:
        """The caller keeps its token, so it must not be one whose secret another has seen."""
        own = after.token(by.sha256)
        if own is None:
            return
        for ending in self._endings:
            is_issued = any(ending.covers(after, each) for each in parents_of(own.token.by)[:1])
            # The command that revokes all credentials revokes this one last.
            is_single = ending.kind != "credentials"
            if is_issued and is_single and own.holder != ending.account:
                raise RecordRefused(replacement_advice(f"{own.holder}/{own.name}", ending.account))

    async def step(self, access: AccessState) -> Tags:
        """Returns the tags that settle the next things, or none if all are settled."""
        tags: Tags = {}
        patches = defaultdict[tuple[RepoId | None, str], list[Patch]](list)
        count = 0
        size = 0
        async with aclosing(self._effects(access, [*self._endings, *self._revoked])) as effects:
            async for effect in effects:
                self._list(effect)
                is_revoked = self.remedy(effect) == "revoked"
                if effect.schedule:
                    blob = None if is_revoked else encode(effect.schedule)
                    if blob != access.lists.cluster[BUCKET_KEY]:
                        tags[cluster_tag(BUCKET_KEY)] = blob
                    continue
                patch = effect.revocation if is_revoked else effect.handover
                if not (patch and (is_revoked or _changes(access, effect.trashed, patch))):
                    continue
                if is_revoked and effect.kind == "token" and effect.is_issued:
                    # It may create something just before this step is written.
                    label = effect.name.removesuffix("~")
                    self._revoked.append(Ending("token", effect.record, label, is_new=False))
                of_record = patches[effect.trashed, effect.record]
                stored = None if of_record else access.stored(tag_of(effect.record))
                of_record.append(patch)
                size += len(stored.blob) if stored else 0
                count += 1
                if count >= STEP_MAX or size > CHANGED_BYTES_MAX // 2:
                    break
        for (trashed, _), each in patches.items():
            tags |= self._tags(access, trashed, joined(each))
        return tags

    def _tags(self, access: AccessState, trashed: RepoId | None, patch: Patch) -> Tags:
        ((name, fields),) = patch.items()
        if trashed:
            self.changes += trash_changes(access, trashed, fields)
            return trash_patched(trashed, fields, access, access)
        changed = edited(access, patch)
        self.changes += changes_of(access, changed)
        tags = storable(changed, partial(secrets.token_hex, ID_BYTES), access.record)
        return tags | touched(access.lists, name)

    async def finish(self) -> None:
        """Settles what is left after the edit was written. Raises ``Busy``."""
        if not (self.effects or any(each.is_new for each in self._endings)):
            return
        assert self._caller is not None
        try:
            for _ in range(STEPS_MAX):
                await self._access.require_fresh()
                old = self._access.refs
                known = len(self.changes)
                tags = await self.step(self._access.state)
                if not tags:
                    return
                outcome = await self._writer.write(self._caller.name, always, tags, old)
                if outcome.kind is OutcomeKind.REJECTED:
                    del self.changes[known:]
                elif outcome.kind is not OutcomeKind.COMMITTED:
                    raise NotWritten(outcome)
                del self.changes[LISTED_MAX:]
        except (NodeError, RecordRefused) as error:
            raise self._unfinished(str(error)) from error
        raise self._unfinished("more is being created")

    def _unfinished(self, reason: str) -> Busy:
        title = self._endings[0].title
        return Busy(
            f"the change is saved, but something that was made with {title} may be left "
            f"({reason}): repeat the request"
        )

    def remedy(self, effect: Effect) -> str:
        successor = self._choice.successor
        return effect.remedy(revoke=not successor, hand_over=bool(successor)) or ""

    def _list(self, effect: Effect) -> None:
        if len(self.effects) < LISTED_MAX:
            self.effects[effect.text] = effect
        elif effect.text not in self.effects:
            text = f"more than the {LISTED_MAX:,} things that are listed"
            self.effects[""] = Effect("unknown", "cluster", "", "", text, needs_choice=True)

    async def _effects(
        self, access: AccessState, endings: Sequence[Ending]
    ) -> AsyncGenerator[Effect]:
        assert self._caller is not None
        offspring = Offspring(
            access, self._access.now, self._caller, self._is_admin, self._choice.successor
        )
        for number, effect in enumerate(offspring.effects(endings, self._trash), start=1):
            if effect:
                yield effect
            if number % PAUSE_EVERY == 0:
                await asyncio.sleep(0)


def _changes(access: AccessState, trashed: RepoId | None, patch: Patch) -> bool:
    """A handover may leave a thing as it is."""
    if trashed:
        return any(trash_changes(access, trashed, patch[trashed]))
    return bool(edited(access, patch))
