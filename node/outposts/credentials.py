"""Finds the current status of a credential that was used to push to an outpost (H6). Reads
``gitquorum/access`` history.

The credential still exists, has expired, or was revoked. ``access/succession.py`` determines which
case applies after each change to the holder's record. Methods raise ``NodeError``.
"""

from collections.abc import AsyncGenerator
from contextlib import aclosing
from datetime import UTC, datetime
from typing import NamedTuple

from node.access.log import Touched, touched_by, with_entries
from node.access.parts import excerpt
from node.access.records import (
    ACCESS_REPOSITORY,
    Record,
    RecordRefused,
    Removed,
    decode,
    name_of,
    tag_of,
)
from node.access.rules import Credential
from node.access.state import AccessState
from node.access.succession import Held, expired, held, is_untouched, keeps_part, successor
from node.access.tokens import Token
from node.outposts.ref_history import Admission
from node.protocol.model.change import RefUpdate, Request
from node.protocol.model.ids import ZERO_OID, Oid, RefName, RepoId
from node.protocol.model.register import Register
from node.replica.history import HistoryReader
from node.replica.old_records import OldRecords
from node.replica.replicas import Replicas
from node.service.access.authorizer import Access


class _RecordChange(NamedTuple):
    before: Record | None
    after: Record | None
    at: datetime
    actor: str


class _RecordLost(Exception):
    """A version of a record is missing, so a revocation cannot be ruled out."""


class Credentials:
    def __init__(
        self,
        history: HistoryReader,
        replicas: Replicas,
        old_records: OldRecords,
        access: Access,
        home: RepoId,
    ) -> None:
        self._history = history
        self._replicas = replicas
        self._old_records = old_records
        self._access = access
        self._home = home

    async def of(self, admission: Admission) -> Credential:
        """Returns the push's credential for ``rules.decide``.
        If history lacks its label, returns the current credential."""
        try:
            return await self._follow(admission)
        except _RecordLost:
            return Credential(flaw=f"the old access records of {admission.actor} are lost")

    async def _follow(self, admission: Admission) -> Credential:
        recorded, _, label = admission.actor.rpartition("/")
        if self._access.open or recorded in ("", "operator"):
            return Credential(actor=admission.actor)
        state = self._access.state
        holder: str
        if "/" in recorded:
            # The tokens of other repositories are ignored.
            holder = state.lists.subject(self._home)
        else:
            holder = state.present_owner(recorded)

        credential: Held | None = None
        async with aclosing(self._changes(tag_of(recorded), admission)) as changes:
            async for before, after, at, actor in changes:
                credential = credential or held(before, label)
                present = _present(state, holder, credential) if credential else ""
                if present:
                    return Credential(actor=f"{holder}/{present}")
                if is_untouched(credential.label if credential else label, before, after):
                    if keeps_part(before, after):
                        continue
                    return Credential(flaw=f"{admission.actor} was revoked")
                if credential is None:
                    break
                ended = expired(credential, before, after, at, actor)
                if ended:
                    return Credential(actor=f"{holder}/{label}", expired=ended)
                credential = successor(credential, before, after)
                if credential is None:
                    return Credential(flaw=f"{admission.actor} was revoked")
        return Credential(actor=f"{holder}/{credential.label if credential else label}")

    async def _changes(
        self, tag: RefName, admission: Admission
    ) -> AsyncGenerator[_RecordChange, None]:
        """Yields each change made to a record after the push was admitted, oldest first.
        Tracks the record across renames."""
        register = (await self._replicas.get(ACCESS_REPOSITORY.key)).applied_register
        since = admission.access_version
        if not since:  # below cluster level 3, pushes do not record this version
            since = await self._history.version_before(register, admission.at_ms + 1)
        versions = range(since + 1, register.position.version + 1)
        async with aclosing(self._requests(register, versions)) as requests:
            async for version, request in requests:
                update = next((each for each in request.updates if each.ref == tag), None)
                if update is None:
                    continue
                moved = _renamed(request, update) or update
                old, new = touched_by(request)
                try:
                    before = await self._read(register, version, tag, update.old, old)
                    after = await self._read(register, version, tag, moved.new, new)
                    if isinstance(after, Removed):
                        record = _update_of(request, after.renamed_to)
                        if record:
                            moved = record
                            after = await self._read(register, version, record.ref, record.new, new)
                except RecordRefused:  # the record was damaged, and an admin has since replaced it
                    return
                at = datetime.fromtimestamp(request.at_ms / 1000, UTC)
                yield _RecordChange(before, after, at, request.actor)
                tag = moved.ref

    async def _requests(
        self, register: Register, versions: range
    ) -> AsyncGenerator[tuple[int, Request], None]:
        async with aclosing(self._history.forward(register, versions)) as entries:
            async for entry in entries:
                for request in entry.change.requests:
                    yield entry.change.position.version, request

    async def _read(
        self, register: Register, version: int, tag: RefName, oid: Oid, touched: Touched
    ) -> Record | None:
        """Raises ``_RecordLost``, or ``RecordRefused`` for a damaged record."""
        if oid == ZERO_OID:
            return None
        wanted = {oid, *(each for entries in touched.values() for each in entries.values())}
        blobs = await self._old_records.blobs(
            register, dict.fromkeys(wanted, version), client="the outposts"
        )
        if wanted - blobs.keys():
            raise _RecordLost
        return with_entries(decode(name_of(tag), blobs[oid]), touched, blobs)


def _present(access: AccessState, holder: str, credential: Held) -> str:
    """Returns the credential's present label, or an empty string if the holder no longer has it."""
    if isinstance(credential.value, Token):
        token = access.token(credential.value.sha256)
        return token.name if token and token.holder == holder else ""
    record = access.record(holder)
    found = record and credential.within(excerpt(record, {}))
    return found.label if found else ""


def _update_of(request: Request, owner: str) -> RefUpdate | None:
    """Finds the record of a renamed account, which is written together with the tombstone of its
    former name (N8)."""
    return next((each for each in request.updates if each.ref == tag_of(owner)), None)


def _renamed(request: Request, update: RefUpdate) -> RefUpdate | None:
    """Detects a rename, which deletes a repository's record and writes it under the new name in one
    request (N4)."""
    folder = tag_of("owner/name").removesuffix("owner/name")
    others = [each for each in request.updates if each.ref.startswith(folder) and not each.deletes]
    if update.deletes and update.ref.startswith(folder) and len(others) == 1:
        return others[0]
    return None
