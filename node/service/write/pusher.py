"""The sender of a push.
``push.py`` takes the same steps for every sender, and asks the ``Pusher`` about what differs."""

from collections.abc import Sequence

from node.common.ports.objects import Quarantine
from node.protocol.model.change import RefUpdate
from node.protocol.model.ids import RefName
from node.protocol.model.names import INCOMPLETE_PREFIXES
from node.protocol.model.reserved_refs import refusal_of, refused_updates
from node.protocol.unset import UNSET, Unset
from node.records.access.rules import AccessRefused, Credential, Decision, Right, Ruling, Who
from node.records.catalog.repositories import has_other_end
from node.service.access.authorizer import Access
from node.service.write.command import Command, PushRequest, Refusals, select
from node.service.write.lfs_pointers import OPTION
from node.service.write.protection import ProtectionVerdict, Protector
from node.service.write.request import Admit
from node.service.write.revalidation import Revalidation


class Pusher:
    """The node itself, pushing on behalf of ``actor``.
    It may write hidden refs, and is exempt from quotas, protection and locks."""

    by: Credential | None = None
    """The client's credential. Large files are reused only from repositories that it may read."""
    access_version: int | Unset = UNSET
    """See ``Request.access_version``."""
    obeys_quotas = False
    obeys_locks = False
    checks_locks = False
    """Whether ``protect`` itself applies the locks. The push is then rejected if they change."""
    merged: RefName | None = None
    """The base branch of the pull request that the push merges."""
    may_choose_format = True
    """Whether the first push may choose the repository's object format."""
    may_lack_files = False
    """Whether the push may point to large files that the repository lacks (L4)."""
    may_lack_commits = False
    """Whether ``Pushes.receive`` drops a command whose commit is missing, instead of failing."""
    is_self_contained = False
    """Whether the pack has every object that the push needs, so that a garbage collection cannot
    remove any of them (K3)."""

    def __init__(self, actor: str, admit: Admit) -> None:
        self.actor = actor
        self.admit = admit

    def select(self, commands: Sequence[Command]) -> tuple[Sequence[RefUpdate], Refusals]:
        return select(commands, client=False)

    async def protect(
        self, updates: Sequence[RefUpdate], quarantine: Quarantine, revalidation: Revalidation
    ) -> ProtectionVerdict:
        """Judges the valid updates. There are none if the push only stores an object."""
        return ProtectionVerdict({}, None, None)


class RecordPusher(Pusher):
    """A node that writes tags of ``gitquorum/access``, and sends the blob of each."""

    may_lack_files = True
    is_self_contained = True


class ClientPusher(Pusher):
    """A client whose credential ``by`` has just been admitted as ``who``."""

    by: Credential
    obeys_quotas = True
    obeys_locks = True
    obeys_pre_receive = True
    shows_options = True
    """Whether the request's options are the client's, so that ``pre_receive`` gets them."""
    may_name_hidden_refs = False
    is_restore = False
    """Whether the push is a restore's. It may bring back an older branch with a name that is now
    reserved, or that the owner's rules now protect."""

    def __init__(
        self, access: Access, protector: Protector, request: PushRequest, by: Credential, who: Who
    ) -> None:
        self._access = access
        self._protector = protector
        self._name = request.name
        self._say = request.say
        self._options = request.options if self.shows_options else ()
        self.actor = who.name
        self.by = by
        self._who = who
        # A home and its outpost must not end up with different formats.
        self.may_choose_format = not has_other_end(request.name)
        self.may_lack_files = OPTION in request.options
        self._judged: ProtectionVerdict | None = None

    async def admit(self) -> None:
        """Raises ``AccessRefused`` if the client may no longer write, or if the rules have changed
        since ``protect`` ran."""
        who = await self._access.require(self.by, Right.WRITE, self._name.key)
        if self._judged is None:
            return
        if self._judged.grounds != self._protector.grounds(self._name, who):
            reason = (
                "the protection rules for these refs changed while the push was waiting: push again"
            )
            raise AccessRefused(Decision(Ruling.FORBIDDEN, who, reason))

    def select(self, commands: Sequence[Command]) -> tuple[Sequence[RefUpdate], Refusals]:
        reserved = Refusals()
        for each in commands:
            if reason := refusal_of(each.ref, each.old, each.new, is_restore=self.is_restore):
                reserved[RefName(each.ref)] = reason
        others = [each for each in commands if each.ref not in reserved]
        updates, refusals = select(others, client=not self.may_name_hidden_refs)
        return updates, reserved | refusals

    async def protect(
        self, updates: Sequence[RefUpdate], quarantine: Quarantine, revalidation: Revalidation
    ) -> ProtectionVerdict:
        if not updates:
            return ProtectionVerdict({}, None, None)
        # Admins only: these refs block every fetch.
        if any(update.ref.startswith(INCOMPLETE_PREFIXES) for update in updates):
            await self._access.require(self.by, Right.ADMIN, self._name.key)
        self._judged = await self._protector.judge(
            name=self._name,
            who=self._who,
            say=self._say,
            updates=updates,
            quarantine=quarantine,
            revalidation=revalidation,
            options=self._options,
            runs_program=self.obeys_pre_receive,
            merged=self.merged,
            is_restore=self.is_restore,
        )
        candidates = refused_updates(revalidation.register, updates)
        if not candidates:
            return self._judged
        return self._judged._replace(refusals=Refusals(candidates) | self._judged.refusals)
