"""Creates, moves or deletes refs with a push that has no objects. So rights, protection,
``pre_receive`` and webhooks apply as usual."""

from collections.abc import Mapping, Sequence
from dataclasses import replace

from node.common.ports.errors import EditRefused, PackRefused
from node.common.ports.objects import EMPTY_PACK
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.model.change import RefUpdate
from node.protocol.model.ids import TxnId
from node.protocol.model.names import RepositoryName
from node.protocol.model.reasons import Reason
from node.records.access.rules import Credential
from node.service.write.client_pushes import ClientPushes
from node.service.write.command import Command, PushRequest
from node.service.write.hook_output import HookOutput
from node.service.write.push import as_stream
from node.service.write.unused_key import UnusedKey

GONE = (
    "its objects are not in the repository, or garbage collection has removed them; "
    "push it from a clone or a backup"
)
_WORDING: Mapping[Reason | None, str] = {
    Reason.REF_EXISTS: "reference already exists",
    Reason.REF_MOVED: "it has changed meanwhile",
    Reason.OBJECTS_MISSING: GONE,
}
"""Replaces the sentences that are written for a git client."""


async def update_refs(
    pushes: ClientPushes,
    name: RepositoryName,
    updates: Sequence[RefUpdate],
    by: Credential,
    txn: TxnId | None = None,
    key: UnusedKey | None = None,
) -> Outcome:
    """Updates all refs or none. The outcome is REJECTED only if the search for the key is outdated.
    Raises ``EditRefused``, and the same errors as ``Pushes.run``."""
    output = HookOutput()
    commands = [Command(each.ref, each.old, each.new) for each in updates]
    is_several = len(updates) > 1
    request = PushRequest(
        name, commands, as_stream(EMPTY_PACK), atomic=is_several, say=output.add, txn=txn
    )
    if key:
        request = replace(request, key=key.key, searched_to=key.searched_to)
    try:
        outcome = await pushes.push(request, by)
    except PackRefused as error:
        raise EditRefused(str(error)) from error

    if outcome.kind is OutcomeKind.REJECTED and outcome.code is not Reason.SEARCH_OUTDATED:
        ref, reason_for_git = next(iter(outcome.rejections), (updates[0].ref, outcome.reason))
        reason = _WORDING.get(outcome.code_of(ref)) or reason_for_git
        named = ref if is_several and outcome.rejections else ""
        raise EditRefused(": ".join(filter(None, (named, reason, output.line))))
    return outcome
