"""The two kinds of clients that may push the hidden refs of statuses and releases."""

from collections.abc import Sequence

from node.access.rules import Who
from node.ports.objects import Quarantine
from node.protocol.model.change import RefUpdate
from node.protocol.model.ids import ZERO_OID, RefName
from node.protocol.model.metadata_refs import METADATA_PREFIX, RESTORE_OPTION, feature_of, is_metadata, shown_updates
from node.protocol.model.names import RepositoryName
from node.service.write.command import Command, Refusals
from node.service.write.protection import ProtectionVerdict, Protector
from node.service.write.pusher import ClientPusher, Pusher
from node.service.write.request import Admit
from node.service.write.revalidation import Revalidation


class ReleasePusher(ClientPusher):
    """Pushes a release with its new tag, so that neither exists alone. Protection and ``pre_receive`` see only the tag."""

    obeys_quotas = shows_options = False
    select = Pusher.select  # the node has built the commands, so they may name hidden refs

    async def protect(
        self, updates: Sequence[RefUpdate], quarantine: Quarantine, revalidation: Revalidation
    ) -> ProtectionVerdict:
        return await super().protect(shown_updates(updates), quarantine, revalidation)


class RestorePusher(Pusher):
    """``gitquorum restore``, run by a cluster admin. It may create these refs, but neither move nor delete them."""

    def __init__(self, protector: Protector, name: RepositoryName, who: Who, admit: Admit) -> None:
        super().__init__(who.name, admit)
        self._protector, self._name, self._who = protector, name, who

    async def protect(
        self, updates: Sequence[RefUpdate], quarantine: Quarantine, revalidation: Revalidation
    ) -> ProtectionVerdict:
        await self._protector.admit_restored_metadata(self._name, self._who, revalidation)
        return await super().protect(updates, quarantine, revalidation)

    def select(self, commands: Sequence[Command], level: int) -> tuple[Sequence[RefUpdate], Refusals]:
        reason = feature_of([command.ref for command in commands]).refusal("restoring statuses and releases", level)
        if not reason and not all(is_metadata(command.ref) and command.old == ZERO_OID for command in commands):
            reason = f"a push with the option {RESTORE_OPTION.decode()} may only create refs below {METADATA_PREFIX}"
        return ((), {RefName(command.ref): reason for command in commands}) if reason else super().select(commands, level)
