"""Stores the files of a form as large files of the repository."""

from collections.abc import Iterable, Sequence
from contextlib import aclosing

from api.web.forms import check
from api.web.page_request import PageRequest
from api.web.uploads import Upload
from node.common.ports.errors import EditRefused, FileRefused
from node.protocol.model.register import Register


async def wanted(req: PageRequest, register: Register, uploads: Iterable[Upload]) -> list[Upload]:
    """Returns those that the repository lacks. Raises ``EditRefused`` if it refuses any."""
    by_file = {each.file: each for each in uploads}
    refusals = await req.service.files.offer(register, by_file, by=req.by) if by_file else {}
    if refusal := next(filter(None, refusals.values()), None):
        raise EditRefused(str(refusal)) from refusal
    return [by_file[file] for file in refusals]


async def store(req: PageRequest, register: Register, uploads: Sequence[Upload]) -> None:
    for each in uploads:
        try:
            async with aclosing(each.pieces()) as pieces:
                outcome = await req.service.files.upload(register, each.file, pieces, by=req.by)
        except FileRefused as error:
            raise EditRefused(str(error)) from error
        check(req, outcome, "Send it again.")
