"""``PUT`` and ``GET objects/SHA256``: uploads and downloads one file.

Reference: https://github.com/git-lfs/git-lfs/blob/main/docs/api/basic-transfers.md
"""

from contextlib import aclosing

from api.git.exchange import NO_CACHE
from api.incomplete import require_complete
from api.lfs.call import Call
from api.lfs.download import content_of, part_to_send
from api.lfs.problems import lfs_problem
from api.ranges import UNTRUSTED
from node.protocol.model.ids import Digest
from node.protocol.model.lfs import LargeFile
from node.records.access.rules import Right
from node.service.lfs.small_uploads import is_small


async def upload(call: Call, sha256: str) -> None:
    """Stores a large file. A 200 response gives the same guarantee as ``ok`` does for a push."""
    await call.admit(Right.PROPOSE)
    exchange = call.exchange
    length = exchange.headers.get(b"content-length", b"")
    if not (length.isdigit() and len(length) < 19) or b"content-encoding" in exchange.headers:
        raise lfs_problem("length-required")

    file = LargeFile(Digest(sha256), int(length))
    async with aclosing(exchange.body.pieces(file.size_bytes, "the file")) as pieces:
        register = await (call.recent_register() if is_small(file) else call.newest_register())
        files = call.service.files
        if await files.is_superfluous(register, file, call.by):
            async for _ in pieces:  # git-lfs takes an early answer for a failure
                pass
        else:
            restores = exchange.claims_restore
            call.committed(
                await files.upload(register, file, pieces, by=call.by, restores=restores)
            )
    await call.answer({})


async def download(call: Call, sha256: str) -> None:
    await call.admit(Right.FETCH, "object")
    exchange = call.exchange
    name = Digest(sha256)
    register = await call.register()
    require_complete(register)
    found = await call.service.files.relatives.find(register, [name], call.by)
    file = found.get(name)
    if file is None:  # a hash alone must not give access to another repository's file (L3)
        raise lfs_problem("file-absent")

    etag = f'"{sha256}"'
    part = await part_to_send(call.service.files, register, file, exchange.method, exchange.headers)
    headers = [*NO_CACHE, *UNTRUSTED, (b"etag", etag.encode()), *part.headers]

    async def answer() -> None:
        async with aclosing(content_of(call.service.files, file, part)) as pieces:
            # Read before sending headers, so that a failure can still set the status.
            piece = b"" if exchange.method == "HEAD" else await anext(pieces, b"")
            await exchange.start(part.status, b"application/octet-stream", headers)
            while piece:
                await exchange.write(piece)
                piece = await anext(pieces, b"")
        await exchange.end()

    await exchange.until_gone(answer())
