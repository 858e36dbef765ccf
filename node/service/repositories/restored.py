"""Restores a batch of small repositories (``cli/backup/restore/small.py``).

Each gets an ordinary creation and an ordinary push, with all their checks. They run side by side,
and so share the writes of the list, the messages, the journal's transactions and one git process.
"""

import asyncio
from collections.abc import Sequence
from contextlib import suppress

from node.cluster.replica.parts import ClusterView, Environment
from node.common.ports.errors import NodeError
from node.common.ports.objects import ObjectStore
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.ids import ZERO_OID
from node.protocol.model.names import (
    RESTORE_KEY_PREFIX,
    RESTORED_PUSH_KEY_PREFIX,
    RESTORED_REFS_OPTION,
    RepositoryName,
)
from node.records.access.records import RecordRefused
from node.records.access.rules import Credential, Right, client_of
from node.service.access.authorizer import Access
from node.service.repositories.names import NameService
from node.service.repositories.snapshot_reports import BatchRestored, ToRestore
from node.service.routing import Elsewhere, require_local
from node.service.write.client_pushes import ClientPushes
from node.service.write.command import Command, PushRequest
from node.service.write.lfs_pointers import OPTION as MISSING_FILES_OPTION
from node.service.write.push import as_stream
from node.service.write.repeats import digest_of_client, key_of

_OPTIONS = (MISSING_FILES_OPTION, RESTORED_REFS_OPTION)


class BatchRestores:
    def __init__(
        self,
        env: Environment,
        store: ObjectStore,
        cluster: ClusterView,
        access: Access,
        names: NameService,
        pushes: ClientPushes,
    ) -> None:
        self._env = env
        self._store = store
        self._cluster = cluster
        self._access = access
        self._names = names
        self._pushes = pushes

    async def restore(self, batch: Sequence[ToRestore], *, by: Credential) -> BatchRestored:
        """Omits the repositories that fail. A restore continues each of those alone, and then gets
        the reason. Raises ``NodeError``."""
        await self._access.refresh()
        who = await self._access.require(by, Right.ADMIN)
        locator = self._cluster.locator
        result = BatchRestored([], {})

        async def attempt(repository: ToRestore) -> None:
            try:
                with suppress(NodeError, RecordRefused):
                    if await self._restore_one(repository, by):
                        result.done.append(repository.name)
            except Elsewhere as elsewhere:
                key = elsewhere.repository
                node = locator.first(key, locator.likely_voters(key).nodes)
                result.elsewhere.setdefault(node, []).append(repository.name)

        packs = [each.pack for each in batch if each.refs]
        txn = self._env.entropy.txn_id()
        async with (
            self._store.validating_together(packs, txn, client_of(who.name)),
            asyncio.TaskGroup() as group,
        ):
            for repository in batch:
                group.create_task(attempt(repository))
        return result

    async def _restore_one(self, repository: ToRestore, by: Credential) -> bool:
        name = RepositoryName.parse(repository.name)
        creation = repository.creation
        if creation:
            created = await self._names.create(
                name,
                by=by,
                head=creation.head,
                key=f"{RESTORE_KEY_PREFIX}{creation.digest}-{self._env.entropy.txn_id()[-16:]}",
                home=creation.home,
                object_format=creation.object_format,
            )
            if created.kind is not OutcomeKind.COMMITTED:
                return False
        if not repository.refs:
            return True

        found = self._cluster.catalog.lists.resolve(name)
        await require_local(found.key)
        commands = [Command(ref, ZERO_OID, oid) for ref, oid in repository.refs.items()]
        key = RESTORED_PUSH_KEY_PREFIX + key_of(digest_of_client(by), commands, _OPTIONS)
        pack = as_stream(repository.pack)
        request = PushRequest(
            found, commands, pack, atomic=True, options=_OPTIONS, key=key, is_new=bool(creation)
        )
        pushed = await self._pushes.push(request, by)
        return pushed.kind is OutcomeKind.COMMITTED
