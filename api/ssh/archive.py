"""Serves ``git archive --remote``.
Git accepts only ref names as revisions, and options that read local files are rejected."""

import re
import zlib
from collections.abc import AsyncGenerator, Collection, Mapping, Sequence
from contextlib import aclosing
from http import HTTPStatus
from typing import NamedTuple

from api.git.budget import SMALL_BYTES, Share
from api.git.exchange import GitExchange
from api.git.fetch_request import BadFetchRequest
from api.git.pkt import FLUSH_PKT, PACKET_BYTES_MAX, packet_size, packets, pkt
from api.ssh.call import Call
from node.common.ports.errors import FetchFailed
from node.common.ports.object_reader import RemoteArchive
from node.common.ports.stored import Stored
from node.protocol.model.candidate_refs import is_candidate
from node.protocol.model.ids import RefName
from node.protocol.model.names import HIDDEN_PREFIX
from node.protocol.model.register import Register
from node.records.access.protection.shown_refs import ShownRefs
from node.service.lfs.archive_formats import Form
from node.service.lfs.archives import LEVEL, Reader
from node.service.workers.revisions import candidates, resolve

_ARGUMENT = re.compile(
    rb"argument (?:--(?:format|prefix)(?:=[^\0]*)?|-[0-9vl]|--verbose|--list|--|[^-\0][^\0]*)"
)
_FORMS: Mapping[bytes, Form] = {b"tar": "tar", b"tgz": "tar.gz", b"tar.gz": "tar.gz", b"zip": "zip"}
_DATA_BAND = b"\1"
_DATA_BYTES_MAX = PACKET_BYTES_MAX - 5
_UNDATED_AT = 315_532_800
"""The time for a tag of a tree, which has no commit: the start of 1980, the earliest that a zip
file can express."""


class _Conversion(NamedTuple):
    """The client's request, rewritten to ask git for a plain tar.
    Also stores the original format and compression level."""

    request: bytes
    form: Form
    level: int | None
    revision: str
    large_files: bool = False
    modified_at: int | None = None


async def archive(call: Call) -> None:
    async with call.request("clone", kind="archive") as exchange:
        with Share(call.ssh_context.budget, SMALL_BYTES, exchange.client) as share:
            request = await call.channel.section(SMALL_BYTES, "the list of arguments", share)
        for line in packets(request):
            if isinstance(line, bytes) and not _ARGUMENT.fullmatch(line):
                raise BadFetchRequest(
                    "unsupported option: git archive takes only --format, --prefix, --list, "
                    "-v and -0 to -9"
                )
        register = await call.read(exchange)
        service = call.ssh_context.service
        arguments = [
            line.removeprefix(b"argument ") for line in packets(request) if isinstance(line, bytes)
        ]
        if qualified := _qualified(ShownRefs(service.access.state, register), arguments):
            arguments = qualified
            request = _request(arguments)
        withheld = await service.published.withheld_refs(register, call.by)
        for word in arguments:
            _require_shown(register, withheld, word.partition(b":")[0].decode(errors="replace"))
        conversion = await _needed_conversion(call, exchange, register, arguments)
        wanted = RemoteArchive(conversion.request if conversion else request, register)

        async def send() -> None:
            async with aclosing(
                service.contents.export(register, wanted, client=exchange.client)
            ) as pieces:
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


def _require_shown(register: Register, withheld: Collection[RefName], name: str) -> None:
    """Git hides no ref here. It would also find a candidate that is newer than the register."""
    ref = resolve(name, register.refs)
    if ref is None:
        ref = next(filter(is_candidate, candidates(name)), None)
    elif not (ref.startswith(HIDDEN_PREFIX) or ref in withheld):
        return
    if ref:
        raise BadFetchRequest(f"no such ref: {ref}")


def _qualified(refs: ShownRefs, arguments: Sequence[bytes]) -> list[bytes] | None:
    """Gives the revision its full name if git would take it for a withheld ref."""
    for at, argument in enumerate(arguments):
        is_value = at > 0 and arguments[at - 1] in (b"--format", b"--prefix")
        if is_value or argument.startswith(b"-"):
            continue
        word, colon, path = argument.partition(b":")
        name = word.decode(errors="replace")
        ref = resolve(name, refs)
        if resolve(name, refs.register.refs) in (ref, name):
            return None
        if ref is None:
            raise BadFetchRequest(f"no such ref: {name}")
        return [*arguments[:at], ref.encode() + colon + path, *arguments[at + 1 :]]
    return None


def _request(arguments: Sequence[bytes]) -> bytes:
    return b"".join(pkt(b"argument %b\n" % argument) for argument in arguments) + FLUSH_PKT


async def _needed_conversion(
    call: Call, exchange: GitExchange, register: Register, arguments: Sequence[bytes]
) -> _Conversion | None:
    """Returns ``None`` if git's own answer is sent unchanged."""
    conversion = _conversion(arguments)
    if conversion is None:
        return None
    large_files = call.ssh_context.service.archives.enabled(register)
    modified_at = await _tree_time(call, exchange, register, conversion.revision)
    if not large_files and modified_at is None:
        return None
    return conversion._replace(large_files=large_files, modified_at=modified_at)


async def _tree_time(
    call: Call, exchange: GitExchange, register: Register, revision: str
) -> int | None:
    """Chooses the time for a tree, such as ``main:docs``, for which git would use the clock.
    Returns ``None`` for a commit."""
    name, has_path, _ = revision.partition(":")
    ref = resolve(register.head if name in ("HEAD", "@") else name, register.refs)
    if ref is None:
        return None
    oid = register.refs[RefName(ref)].oid
    committed_at = await call.ssh_context.service.contents.commit_time(
        register, oid, client=exchange.client
    )
    if committed_at is None:
        return _UNDATED_AT
    return committed_at if has_path else None


def _conversion(arguments: Sequence[bytes]) -> _Conversion | None:
    """Rewrites the request to ask for a plain tar.
    Returns ``None`` if git would answer with a list of formats or an error."""
    form = b"tar"
    level = None
    kept = [b"--format=tar"]
    remaining = iter(arguments)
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
    revision = next((argument for argument in kept if not argument.startswith(b"-")), b"")
    return _Conversion(_request(kept), _FORMS[form], level, revision.decode(errors="replace"))


async def _send_filled(
    call: Call, exchange: GitExchange, register: Register, answer: Reader, conversion: _Conversion
) -> None:
    """Sends the rewritten archive. git's acknowledgment, progress and errors pass through."""

    async def tar() -> AsyncGenerator[bytes]:
        while packet := await _packet(answer):
            await _write(exchange, pkt(packet))
        await _write(exchange, FLUSH_PKT)
        while packet := await _packet(answer):
            if packet.startswith(_DATA_BAND):
                yield packet[1:]
            else:
                await _write(exchange, pkt(packet))
        await answer.drain()

    default_level = LEVEL if conversion.large_files else zlib.Z_DEFAULT_COMPRESSION
    filled = call.ssh_context.service.archives.filled(
        register,
        tar(),
        conversion.form,
        by=call.by,
        client=exchange.client,
        level=default_level if conversion.level is None else conversion.level,
        large_files=conversion.large_files,
        modified_at=conversion.modified_at,
    )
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
