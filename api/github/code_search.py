"""``/search/code``. GitHub numbers its pages and counts all matches, whereas a search has only a
cursor. So a request passes over the earlier files and counts the later ones, without their lines.
"""

import asyncio
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import groupby
from urllib.parse import quote

from starlette.responses import Response

from api.disconnects import while_connected
from api.github.repositories import site_config
from api.github.request import PREFIX, ApiRequest
from api.problems import problem
from api.shared.forks import forks_among
from node.common.answers.search import ExcerptLine, FoundFile
from node.common.search.matcher import Detail
from node.protocol.model.ids import RefName
from node.protocol.model.names import RepositoryName
from node.service.github import repositories as shapes
from node.service.github.values import Json
from node.service.search.service import SearchRequest

COUNTED_MAX = 1000
"""As on GitHub, a page's number reaches only this many files. The ``next`` links go further."""
COUNT_S = 2.0
PAGE_S = 60.0
BATCH = 100

_WITH_LINES = Detail(lines_max=10, context=1)
_WITHOUT_LINES = Detail(lines_max=0)
_NOT_OF_A_MATCH = ("default_branch", "master_branch", "created_at", "updated_at", "pushed_at")
"""GitHub leaves these fields of a repository out here."""


class _Walk:
    """Reads the results in order."""

    def __init__(self, req: ApiRequest, cursor: str, count: int) -> None:
        self.cursor: str | None = cursor
        self.count = count
        self.has_gaps = False
        self._req = req

    async def to(self, count: int, detail: Detail) -> list[FoundFile]:
        """Returns the next files, until ``count`` have been read in all."""
        req = self._req
        files = list[FoundFile]()
        while self.cursor is not None and self.count < count:
            limit = min(BATCH, count - self.count)
            request = SearchRequest(req.query("q"), self.cursor, limit, detail)
            results = await req.service.search.find(req.by, request)
            files += results["files"]
            self.cursor = results["next"]
            self.count += len(results["files"])
            self.has_gaps |= results["uncovered_count"] > 0
        return files


async def index(req: ApiRequest) -> Response:
    paging = req.paging()
    window = paging.window
    offset, _, cursor = req.query("after").partition(":")
    resumes = bool(cursor) and offset == str(window.start)
    if window.start >= COUNTED_MAX and not resumes:
        raise problem(
            "invalid-request",
            f"Only the first {COUNTED_MAX} search results are available by page number. "
            "Follow the next links instead.",
        )
    has_fragments = "text-match" in req.request.headers.get("accept", "")
    walk = _Walk(req, cursor, window.start) if resumes else _Walk(req, "", 0)

    async with while_connected(req.request.receive):
        try:
            async with asyncio.timeout(PAGE_S):
                await walk.to(window.start, _WITHOUT_LINES)
                files = await walk.to(window.stop, _WITH_LINES if has_fragments else _WITHOUT_LINES)
        except TimeoutError:
            raise problem(
                "busy", f"The search took more than {PAGE_S:g} s. Narrow it with repo: or org:."
            ) from None
        following = f"{window.stop}:{walk.cursor}" if walk.cursor else ""
        with suppress(TimeoutError):
            async with asyncio.timeout(COUNT_S):
                await walk.to(COUNTED_MAX, _WITHOUT_LINES)

    is_counted = walk.cursor is None
    req.link(paging, walk.count if is_counted else None, following)
    return req.answer(
        {
            "total_count": walk.count,
            "incomplete_results": walk.has_gaps or not is_counted,
            "items": await _items(req, files, has_fragments),
        }
    )


async def _items(req: ApiRequest, files: Sequence[FoundFile], has_fragments: bool) -> list[Json]:
    lists = req.access_state.lists
    names = {
        name: lists.resolve(RepositoryName.parse(name))
        for name in {file["repository"] for file in files}
    }
    forks = await forks_among(req, list(names.values()))
    config = site_config(req)
    repositories = dict[str, Json]()
    for shown, name in names.items():
        whole = shapes.repository(config, name.key, shown, RefName(""), req.access_state, 0)
        kept = {field: value for field, value in whole.items() if field not in _NOT_OF_A_MATCH}
        repositories[shown] = kept | {"url": _api_url(req, shown), "fork": name.key in forks}
    return [_item(req, file, repositories[file["repository"]], has_fragments) for file in files]


def _item(req: ApiRequest, file: FoundFile, repository: Json, has_fragments: bool) -> Json:
    api_url = _api_url(req, file["repository"])
    path = quote(file["path"])
    url = f"{api_url}/contents/{path}?ref={file['commit']}"
    item: Json = {
        "name": file["path"].rpartition("/")[2],
        "path": file["path"],
        "sha": file["blob"],
        "url": url,
        "git_url": f"{api_url}/git/blobs/{file['blob']}",
        "html_url": f"{req.site_url}/{file['repository']}/blob/{file['commit']}/{path}",
        "repository": repository,
        "score": 1.0,
    }
    if has_fragments:
        item["text_matches"] = [_text_match(url, run) for run in _runs(file["lines"])]
    return item


def _api_url(req: ApiRequest, name: str) -> str:
    return f"{req.site_url}{PREFIX}/repos/{name}"


def _runs(lines: Sequence[ExcerptLine]) -> Iterator[list[ExcerptLine]]:
    """Groups consecutive lines."""
    for _, run in groupby(enumerate(lines), lambda pair: pair[1]["number"] - pair[0]):
        yield [line for _, line in run]


def _text_match(url: str, lines: Sequence[ExcerptLine]) -> Json:
    """The indices count bytes, which is how gh reads them."""
    matches = []
    offset = 0
    for line in lines:
        text = line["text"]
        for start, end in line["ranges"]:
            indices = [offset + len(text[:at].encode()) for at in (start, end)]
            matches.append({"text": text[start:end], "indices": indices})
        offset += len(text.encode()) + 1
    return {
        "object_url": url,
        "object_type": "FileContent",
        "property": "content",
        "fragment": "".join(f"{line['text']}\n" for line in lines).removesuffix("\n"),
        "matches": matches,
    }
