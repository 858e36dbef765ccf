"""Serves ``git archive --remote``. Git accepts only ref names as revisions, and options that read local files are rejected."""

import re
from collections.abc import AsyncGenerator, Mapping, Sequence
from contextlib import aclosing
from http import HTTPStatus
from typing import NamedTuple

from api.git.budget import SMALL_BYTES, Share
from api.git.exchange import GitExchange
from api.git.fetch_request import BadFetchRequest
from api.git.pkt import FLUSH_PKT, PACKET_BYTES_MAX, packet_size, packets, pkt
from api.ssh.call import Call
from node.ports.errors import FetchFailed
from node.ports.object_reader import RemoteArchive
from node.ports.stored import Stored
from node.protocol.model.names import HIDDEN_PREFIX
from node.protocol.model.register import Register
from node.service.lfs.archive_formats import Form
from node.service.lfs.archives import LEVEL, Reader
from node.workers.revisions import resolve

_ARGUMENT = re.compile(rb"argument (?:--(?:format|prefix)(?:=[^\0]*)?|-[0-9vl]|--verbose|--list|--|[^-\0][^\0]*)")
_FORMS: Mapping[bytes, Form] = {b"tar": "tar", b"tgz": "tar.gz", b"tar.gz": "tar.gz", b"zip": "zip"}
_DATA_BAND = b"\1"
_DATA_BYTES_MAX = PACKET_BYTES_MAX - 5


class _Conversion(NamedTuple):
    """The client's request, rewritten to ask git for a plain tar. Also stores the original format and compression level."""

    request: bytes
    form: Form
    level: int


async def archive(call: Call) -> None:
    async with call.request("clone") as exchange:
        with Share(call.ssh_context.budget, SMALL_BYTES) as share:
            request = await call.channel.section(SMALL_BYTES, "the list of arguments", share)
        for line in packets(request):
            if isinstance(line, bytes) and not _ARGUMENT.fullmatch(line):
                raise BadFetchRequest("unsupported option: git archive takes only --format, --prefix, --list, -v and -0 to -9")
        register = await call.read(exchange)
        service = call.ssh_context.service
        arguments = [line.removeprefix(b"argument ") for line in packets(request) if isinstance(line, bytes)]
        named = (resolve(word.partition(b":")[0].decode(errors="replace"), register.refs) or "" for word in arguments)
        if hidden := next((ref for ref in named if ref.startswith(HIDDEN_PREFIX)), ""):  # git would not hide this ref
            raise BadFetchRequest(f"no such ref: {hidden}")
        conversion = _conversion(arguments) if service.archives.enabled(register) else None
        wanted = RemoteArchive(conversion.request if conversion else request, register.position.version)

        async def send() -> None:
            async with aclosing(service.contents.export(register, wanted, client=exchange.client)) as pieces:
                if conversion:
                    await _send_filled(call, exchange, register, Reader(pieces), conversion)
                else:
                    async for piece in pieces:
                        await _write(exchange, piece)

        try:
            await exchange.until_gone(send())
        except FetchFailed as broke:
            await call.channel.write([broke.answer])  # pass on git's own error message
            raise


def _conversion(arguments: Sequence[bytes]) -> _Conversion | None:
    """Rewrites the request to ask for a plain tar. Returns ``None`` if git would answer with a list of formats or an error."""
    form, level, kept, remaining = b"tar", None, [b"--format=tar"], iter(arguments)
    for argument in remaining:
        option, has_value, value = argument.partition(b"=")
        if option == b"--format":
            form = value if has_value else next(remaining, b"")
        elif argument in (b"-l", b"--list"):
            return None
        elif re.fullmatch(rb"-[0-9]", argument):
            level = int(argument[1:])
        elif argument == b"--prefix":
            kept.append(b"--prefix=" + next(remaining, b""))
        else:
            kept += [argument, *remaining] if argument == b"--" else [argument]
    if form not in _FORMS or (form == b"tar" and level is not None):
        return None
    request = b"".join(pkt(b"argument %b\n" % argument) for argument in kept) + FLUSH_PKT
    return _Conversion(request, _FORMS[form], LEVEL if level is None else level)


async def _send_filled(call: Call, exchange: GitExchange, register: Register, answer: Reader, conversion: _Conversion) -> None:
    """Sends git's archive with large files in place of the pointers. git's acknowledgment, progress and errors pass through."""

    async def tar() -> AsyncGenerator[bytes, None]:
        while packet := await _packet(answer):
            await _write(exchange, pkt(packet))
        await _write(exchange, FLUSH_PKT)
        while packet := await _packet(answer):
            if packet.startswith(_DATA_BAND):
                yield packet[1:]
            else:
                await _write(exchange, pkt(packet))
        await answer.drain()

    _, form, level = conversion
    filled = call.ssh_context.service.archives.filled(register, tar(), form, by=call.by, client=exchange.client, level=level)
    async with aclosing(filled):
        async for piece in filled:
            for at in range(0, len(piece), _DATA_BYTES_MAX):
                await _write(exchange, pkt(_DATA_BAND + piece[at : at + _DATA_BYTES_MAX]))
    await _write(exchange, FLUSH_PKT)


async def _packet(answer: Reader) -> bytes:
    """Returns the payload of the next packet, which is empty for a flush packet."""
    return await answer.exactly(max(0, packet_size(await answer.exactly(4)) - 4))


async def _write(exchange: GitExchange, piece: bytes | Stored) -> None:
    if not exchange.started:
        await exchange.start(HTTPStatus.OK, b"")
    await exchange.write(piece)
