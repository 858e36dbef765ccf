"""Serves ``git archive --remote``. Git accepts only ref names as revisions, and options that read local files are rejected."""

import re
from contextlib import aclosing
from http import HTTPStatus

from api.git.budget import SMALL_BYTES, Share
from api.git.fetch_request import BadFetchRequest
from api.git.pkt import packets
from api.ssh.call import Call
from node.ports.errors import FetchFailed
from node.ports.object_reader import RemoteArchive

_ARGUMENT = re.compile(rb"argument (?:--(?:format|prefix)(?:=[^\0]*)?|-[0-9vl]|--verbose|--list|--|[^-\0][^\0]*)")


async def archive(call: Call) -> None:
    async with call.request("clone") as exchange:
        with Share(call.ssh_context.budget, SMALL_BYTES) as share:
            request = await call.channel.section(SMALL_BYTES, "the list of arguments", share)
        for line in packets(request):
            if isinstance(line, bytes) and not _ARGUMENT.fullmatch(line):
                raise BadFetchRequest("git archive takes only --format, --prefix, --list, -v and -0 to -9 here")
        register = await call.read(exchange)
        wanted = RemoteArchive(request, register.position.version)

        async def send() -> None:
            async with aclosing(call.ssh_context.service.contents.export(register, wanted, client=exchange.client)) as pieces:
                async for piece in pieces:
                    if not exchange.started:
                        await exchange.start(HTTPStatus.OK, b"")
                    await exchange.write(piece)

        try:
            await exchange.until_gone(send())
        except FetchFailed as broke:
            await call.channel.write([broke.answer])  # pass on git's own error message
            raise
