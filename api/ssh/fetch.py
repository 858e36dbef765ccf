"""Translates an SSH fetch into the equivalent HTTP requests, so that SSH and HTTP clones share
responses and one queue.

No git process waits for a client, so a client that is idle between two requests costs only its
connection.
"""

from functools import partial

from api.git import advertise, reads
from api.git.budget import Share
from api.git.exchange import GitExchange
from api.git.upload_pack import answer_fetch
from api.ssh.call import Call, Failed
from api.ssh.negotiation import negotiate

SILENT_S = 600.0
"""An idle fetch is closed silently after this time.
Git (protocol v2) idles on the connection while it resolves deltas (S7)."""

_WHAT = "the fetch request"


async def fetch_v2(call: Call) -> None:
    """Serves a protocol v2 fetch, in which each request is independent."""
    ssh_context = call.ssh_context
    channel = call.channel
    bytes_max = call.ssh_context.config.fetch_request_bytes_max
    async with call.request("refs", shows=False) as exchange:
        register = await reads.for_capabilities(
            ssh_context.service, exchange, call.name, call.fresh
        )
        await channel.write([advertise.upload_pack_v2(register)])

    while await channel.more(SILENT_S) and not channel.ends():
        async with call.request("clone") as exchange:
            with Share(ssh_context.budget, bytes_max, exchange.client) as share:
                await _answer(
                    call, exchange, share, 2, await channel.section(bytes_max, _WHAT, share)
                )


async def fetch_v0(call: Call) -> None:
    """Serves a protocol v0 fetch, as used by JGit, libgit2, and git with plink."""
    ssh_context = call.ssh_context
    channel = call.channel
    async with call.request("refs", kind="refs") as exchange:
        service = ssh_context.service
        register = await reads.to_fetch(service, exchange, call.name, call.fresh)
        pieces = await advertise.prepared(advertise.upload_pack_v0, service, register, call.by)
        await channel.write(pieces)

    if await channel.more(SILENT_S) and not channel.ends():
        async with call.request("clone") as exchange:
            with Share(
                ssh_context.budget, ssh_context.config.fetch_request_bytes_max, exchange.client
            ) as share:
                await _answer(
                    call, exchange, share, 0, await negotiate(call, exchange, register, share)
                )


async def _answer(
    call: Call, exchange: GitExchange, share: Share, version: int, body: bytes
) -> None:
    """Callers must keep no reference to ``body``, so that its memory can be freed."""
    share.complete()
    service = call.ssh_context.service
    read = partial(call.read, exchange)
    answering = answer_fetch(exchange, service, share, version, body, call.by, read)
    del body  # identical requests share one copy of the body, so do not keep this copy alive
    await answering
    if exchange.log_entry.result:
        raise Failed(exchange.log_entry.reason)
