"""Pushes a release together with its new tag, so that neither can exist without the other."""

from collections.abc import Sequence

from node.ports.objects import Quarantine
from node.protocol.model.change import RefUpdate
from node.protocol.model.metadata_refs import shown_updates
from node.service.write.protection import ProtectionVerdict
from node.service.write.pusher import ClientPusher
from node.service.write.revalidation import Revalidation


class ReleasePusher(ClientPusher):
    """A client that publishes a release. Protection and ``pre_receive`` see only the tag.

    ``Pushes`` lets this pusher write hidden refs and checks no quota for it, because it is not exactly a ``ClientPusher``.
    """

    async def protect(
        self, updates: Sequence[RefUpdate], quarantine: Quarantine, revalidation: Revalidation
    ) -> ProtectionVerdict:
        return await super().protect(shown_updates(updates), quarantine, revalidation)
