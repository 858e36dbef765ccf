"""Serves a push over SSH: advertises the refs, waits for the client, then proceeds as over HTTP."""

from contextlib import aclosing

from api.git import advertise, reads
from api.git.budget import Share
from api.git.receive_pack import USE_IMPORT, answer_push, read_commands
from api.ssh.call import Call
from node.records.access.protection.shown_refs import ShownRefs

SILENT_S = 6 * 3600.0
"""How long to wait for the ref updates.
Git connects first and then runs its hooks, which may take hours (S6)."""
PACKING_S = 3600.0
"""How long to wait for the pack. Git sends its commands before it computes deltas."""

OLD_GIT_HINT = (
    'hint: if git reports "unexpected capabilities^{}", it is older than 2.41 and the clone uses '
    "SHA-256. Send this first push over HTTP, or push to a new repository: "
    "gitquorum repo create --object-format sha256 OWNER/NAME"
)
"""The hint for a client that hangs up after seeing an empty repository.
Over SSH, the node cannot check git's version."""


async def push(call: Call) -> str:
    """Serves a push, and returns a hint for the user or an empty string.

    An idle client uses no push slot. As in git, rejected refs appear in the status report, and the
    exit code is still 0."""
    service = call.ssh_context.service
    config = call.ssh_context.config
    channel = call.channel
    async with call.request("refs") as exchange:
        register = await reads.to_push(service, exchange, call.name, call.by, call.fresh)
        withheld = ShownRefs(service.access.state, register).withheld()
        await channel.write(advertise.receive_pack(register, withheld))
    hint = OLD_GIT_HINT if register.takes_any_format else ""
    del register  # an idle client must not keep this version of the refs in memory
    if not await channel.more(SILENT_S):
        return hint

    with Share(call.ssh_context.budget, config.push_commands_bytes_max, exchange.client) as share:
        async with (
            call.request("refs", shows=False),
            aclosing(channel.pieces(config.push_commands_bytes_max, "the refs")) as pieces,
        ):
            request, head = await read_commands(pieces, config.push_commands_bytes_max, share)
        channel.unread(head)
        if not request.commands:
            return ""
        if request.sends_pack:
            await channel.more(PACKING_S)

        # A truncated pack fails by itself, and a proposed push must finish (``ClientWait``).
        channel.when_gone = None
        pack_format = request.object_format if request.sends_pack else None
        async with call.request("push", pack=pack_format) as exchange:
            await reads.find(service, exchange, call.name)
            pack = exchange.body.pieces(config.pack_bytes_max, "the pack", USE_IMPORT)
            async with aclosing(pack):
                await answer_push(
                    exchange, service, call.name, call.by, request, head=b"", pieces=pack
                )
    return ""
