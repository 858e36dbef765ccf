"""The sender of a push: whether it may write, and which protection rules apply to it."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from node.access.rules import Credential, Decision, Right, Ruling, Who
from node.ports.errors import AccessRefused
from node.ports.objects import Quarantine
from node.protocol.model.change import RefUpdate
from node.protocol.model.incomplete import INCOMPLETE_PREFIXES
from node.protocol.model.names import RepositoryName
from node.service.access.authorizer import Access
from node.service.write.protection import ProtectionVerdict, Protector
from node.service.write.revalidation import Revalidation
from node.service.write.writes import Admit


class ClientPusher:
    """The client that is sending a push, with its credential."""

    def __init__(
        self, access: Access, protector: Protector, name: RepositoryName, by: Credential, say: Callable[[str], None]
    ) -> None:
        self._access = access
        self._protector = protector
        self._name = name
        self._by = by
        self._say = say
        self._who: Who | None = None
        self._judged: ProtectionVerdict | None = None

    @property
    def actor(self) -> str:
        assert self._who is not None, "admit comes first"
        return self._who.name

    async def admit(self) -> Who:
        """Raises ``AccessRefused`` if the client may no longer write, or if the rules have changed since ``protect`` ran."""
        who = await self._access.require(self._by, Right.WRITE, self._name.key)
        if self._judged is not None and self._judged.grounds != self._protector.grounds(self._name, who):
            reason = "the protection rules for these refs changed while the push was waiting: push again"
            raise AccessRefused(Decision(Ruling.FORBIDDEN, who, reason))
        if self._who is None:
            self._who = who
        return who

    async def protect(
        self, updates: Sequence[RefUpdate], quarantine: Quarantine, revalidation: Revalidation
    ) -> ProtectionVerdict:
        assert self._who is not None, "admit comes first"
        if any(update.ref.startswith(INCOMPLETE_PREFIXES) for update in updates):  # admins only: these refs block every fetch
            await self._access.require(self._by, Right.ADMIN, self._name.key)
        self._judged = await self._protector.judge(self._name, self._who, self._say, updates, quarantine, revalidation)
        return self._judged


@dataclass(frozen=True, slots=True)
class InternalPusher:
    """The node itself as a pusher. It writes access records on behalf of a user, and is exempt from branch protection."""

    actor: str
    admit: Admit

    async def protect(
        self, updates: Sequence[RefUpdate], quarantine: Quarantine, revalidation: Revalidation
    ) -> ProtectionVerdict:
        return ProtectionVerdict({}, None, None)


Pusher = ClientPusher | InternalPusher
