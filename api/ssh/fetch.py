"""A fetch, as the requests that HTTP would bring. So clones over both doors share their answers and their turns.

S7: no git process waits for a client. One that thinks between two requests costs only its connection.
"""

from functools import partial

from api.git import advertise, reads
from api.git.budget import Share
from api.git.exchange import GitExchange
from api.git.upload_pack import answer_fetch
from api.ssh.call import Call, Failed
from api.ssh.negotiation import negotiate

SILENT_S = 600.0
"""Then the command ends, and without an error: with protocol v2, git stays until it has resolved its deltas."""

_WHAT = "the fetch request"


async def fetch_v2(call: Call) -> None:
    """Each request stands for itself."""
    house, channel, bytes_max = call.house, call.channel, call.house.config.fetch_request_bytes_max
    async with call.request("refs", shows=False) as exchange:
        await reads.look(house.service, exchange, call.name, call.fresh)
        await channel.write([advertise.upload_pack_v2()])
    while await channel.more(SILENT_S) and not channel.ends():
        with Share(house.budget, bytes_max) as share:
            async with call.request("clone") as exchange:
                await _answer(call, exchange, share, 2, await channel.section(bytes_max, _WHAT, share))


async def fetch_v0(call: Call) -> None:
    """For git with plink, JGit and libgit2."""
    house, channel = call.house, call.channel
    async with call.request("refs") as exchange:
        register = await reads.read(house.service, exchange, call.name, call.fresh)
        await channel.write(advertise.upload_pack_v0(register))
    if await channel.more(SILENT_S) and not channel.ends():
        with Share(house.budget, house.config.fetch_request_bytes_max) as share:
            async with call.request("clone") as exchange:
                await _answer(call, exchange, share, 0, await negotiate(call, exchange, register, share))


async def _answer(call: Call, exchange: GitExchange, share: Share, version: int, body: bytes) -> None:
    share.complete()
    answering = answer_fetch(exchange, call.house.service, share, version, body, partial(call.read, exchange))
    del body  # a crowd keeps one copy
    await answering
    if exchange.visit.told:
        raise Failed(exchange.visit.reason)
