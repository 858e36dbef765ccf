"""Finds the current status of a credential that was used to push to an outpost (H6). Reads
``gitquorum/access`` history.

The credential still exists, has expired, or was revoked. ``access/credentials/succession.py``
determines which case applies after each change to the holder's record. Methods raise ``NodeError``.
"""

from contextlib import aclosing
from dataclasses import dataclass

from node.protocol.model.ids import RepoId
from node.records.access.credentials.succession import (
    Held,
    expired,
    held,
    is_untouched,
    keeps_part,
    successor,
)
from node.records.access.credentials.tokens import Token
from node.records.access.parts import excerpt
from node.records.access.records import tag_of
from node.records.access.rules import Credential
from node.records.access.state import AccessState
from node.service.access.authorizer import Access
from node.service.access.record_history import RecordHistory, RecordLost
from node.service.outposts.ref_history import Admission


@dataclass(frozen=True, slots=True)
class Credentials:
    records: RecordHistory
    access: Access
    home: RepoId

    async def of(self, admission: Admission) -> Credential:
        """Returns the push's credential for ``rules.decide``.
        If history lacks its label, returns the current credential."""
        try:
            return await self._follow(admission)
        except RecordLost:  # a revocation cannot be ruled out
            return Credential(flaw=f"the old access records of {admission.actor} are lost")

    async def _follow(self, admission: Admission) -> Credential:
        recorded, _, label = admission.actor.rpartition("/")
        if self.access.open or recorded in ("", "operator"):
            return Credential(actor=admission.actor)
        state = self.access.state
        holder: str
        if "/" in recorded:
            # The tokens of other repositories are ignored.
            holder = state.lists.subject(self.home)
        else:
            holder = state.present_owner(recorded)

        register = await self.records.register()
        since = admission.access_version
        if not since:  # old history does not record this version
            since = await self.records.version_at(register, admission.at_ms)
        credential: Held | None = None
        async with aclosing(self.records.edits(register, tag_of(recorded), since)) as edits:
            async for before, after, at, actor, _ in edits:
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


def _present(access: AccessState, holder: str, credential: Held) -> str:
    """Returns the credential's present label, or an empty string if the holder no longer has it."""
    if isinstance(credential.value, Token):
        token = access.token(credential.value.sha256)
        return token.name if token and token.holder == holder else ""
    record = access.record(holder)
    found = record and credential.within(excerpt(record, {}))
    return found.label if found else ""
