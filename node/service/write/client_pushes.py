"""Admits a client's push, and chooses the ``Pusher`` with which ``push.py`` runs it."""

from functools import partial

from node.access.rules import Credential, Right
from node.catalog.repositories import Resolved
from node.peers.catalog import Catalog
from node.ports.journal import Journal
from node.protocol.consensus.outcome import Outcome
from node.protocol.features import Feature
from node.protocol.model.metadata_refs import RESTORE_OPTION
from node.service.access.authorizer import Access
from node.service.write.command import PushRequest
from node.service.write.metadata_pushers import ReleasePusher, RestorePusher
from node.service.write.protection import Protector
from node.service.write.push import Pushes
from node.service.write.pusher import ClientPusher


class ClientPushes:
    """Checks the right to push before anything is read from the client. Methods raise the errors of ``Pushes.run``."""

    def __init__(self, journal: Journal, catalog: Catalog, access: Access, protector: Protector, pushes: Pushes) -> None:
        self._journal, self._catalog = journal, catalog
        self._access, self._protector, self._pushes = access, protector, pushes

    async def push(self, request: PushRequest, by: Credential) -> Outcome:
        name = request.name
        who = await self._access.require(by, Right.WRITE, name.key)
        client = ClientPusher(self._access, self._protector, request, by, who)
        if isinstance(name, Resolved) and name.outpost and self._journal.levels.current.allows(Feature.ACCESS_VERSIONS):
            client.access_version = self._catalog.version  # there must be no await between the access check and this line
        if RESTORE_OPTION not in request.options:
            return await self._pushes.run(request, client)
        admit = partial(self._access.require, by, Right.ADMIN)
        restorer = RestorePusher((await admit()).name, admit)
        restorer.access_version, restorer.may_lack_files = client.access_version, client.may_lack_files
        return await self._pushes.run(request, restorer)

    async def push_release(self, request: PushRequest, by: Credential) -> Outcome:
        who = await self._access.require(by, Right.WRITE, request.name.key)
        return await self._pushes.run(request, ReleasePusher(self._access, self._protector, request, by, who))
