"""The errors in a repository's ``CODEOWNERS``."""

from contextlib import suppress

from starlette.responses import Response

from api.github.request import ApiRequest
from api.problems import problem
from api.shared.code_owners import outline_of
from api.shared.jobs import jobs_of
from node.common.ports.errors import EditRefused
from node.records.pulls.owners.ownership import Outline, Problem
from node.service.github.values import Json


async def errors(req: ApiRequest) -> Response:
    rev = await req.revision(req.query("ref"))
    outline = Outline()
    if rev.oid:
        with suppress(EditRefused):
            outline = await outline_of(req, jobs_of(req), rev.oid)
    if not (outline.file or outline.ignored):
        raise problem("content-absent", f"Not Found: {rev.word} has no CODEOWNERS file")
    shown = [_shown(outline.file, each) for each in outline.problems]
    shown += [_shown(path, Problem(0, outline.why_ignored)) for path in outline.ignored]
    return req.answer({"errors": shown})


def _shown(path: str, found: Problem) -> Json:
    """A problem of the whole file is shown at its first line."""
    line = found.line or 1
    kind = "Invalid line" if found.source else "Unknown owner"
    return {
        "line": line,
        "column": 1,
        "kind": kind if found.line else "Invalid file",
        "source": found.source,
        "suggestion": None,
        "message": f"{path}:{line}: {found.text}",
        "path": path,
    }
