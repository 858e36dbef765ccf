"""The additions to GitHub's release API that ``repo import`` uses: a release or an asset keeps its
author and its dates, and records what it was copied from. Only an admin of the repository may state
these, because they name another person."""

from typing import Annotated

import msgspec
from msgspec import Meta, Struct

from api.github.request import ApiRequest
from api.problems import problem
from node.records.access.rules import Right
from node.records.pulls.source_pulls import Time
from node.service.metadata.records import Origin

_Text = Annotated[str, Meta(min_length=1, max_length=255)]


class Imported(Struct, frozen=True, forbid_unknown_fields=True):
    id: _Text
    version: _Text
    author: _Text | None = None
    created_ms: Time | None = None
    published_ms: Time | None = None

    @property
    def origin(self) -> Origin:
        return Origin(self.id, self.version, self.created_ms or 0)


def imported_in_query(req: ApiRequest) -> Imported | None:
    """Reads the parameter ``imported`` of an upload, whose body is the file."""
    try:
        text = req.query("imported")
        return msgspec.json.decode(text, type=Imported) if text else None
    except msgspec.DecodeError as error:
        raise problem("invalid-request", f"Invalid imported: {error}.") from error


async def check_importer(req: ApiRequest) -> None:
    await req.service.access.require(req.by, Right.ADMIN, req.register.repository)
