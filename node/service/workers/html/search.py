"""The page that searches one revision: first the names of its files, and then their contents."""

from contextlib import closing
from dataclasses import replace
from urllib.parse import urlencode

from node.common.answers.search import FoundFile
from node.common.search.matcher import Matcher
from node.common.search.parser import parse
from node.common.search.query import InvalidQuery
from node.service.workers.charsets import visible
from node.service.workers.git import Git
from node.service.workers.html.formatting import links_of, render
from node.service.workers.html.job import PageJob, PageResult
from node.service.workers.html.search_results import DETAIL, FILES_MAX, ResultsView
from node.service.workers.revision_search import FILE_BYTES_MAX, RevisionSearch

NAMES_MAX = 50
NAMES_ABOVE_LINES_MAX = 8
FILE_LINES_MAX = 1000
"""How many matching lines are shown if only one file is searched."""


def show(git: Git, job: PageJob) -> PageResult:
    git.advise("grep", "-i", "-F", "-e", job.query, job.rev)
    commit, entry = git.locate(job)
    top = commit or git.commit_id(job.oid, job.rev)
    search = RevisionSearch(git, top, entry.path, job.index, job.repository)
    reads_contents = bool(job.query) and not job.names_only
    is_first_page = not job.start and not (entry.is_file and reads_contents)
    names = _names(search, job.query) if is_first_page else []

    def page(view: ResultsView | None, status: int = 200) -> PageResult:
        shown = names[: NAMES_ABOVE_LINES_MAX if reads_contents else NAMES_MAX]
        html = render(
            "find.html",
            job,
            names=shown,
            count=len(names),
            view=view,
            is_file=entry.is_file,
            reads_contents=reads_contents,
        )
        title = visible(f"Search for {job.query}" if job.query else "Search")
        return PageResult(title, html, status, commit=commit, is_file=entry.is_file)

    if not reads_contents:
        return page(None)
    view = ResultsView(job.query, job.root, FILE_BYTES_MAX, is_later_page=job.start > 0)
    try:
        matcher = Matcher(parse(job.query))
    except InvalidQuery as error:
        return page(replace(view, error=str(error)), 422)

    git.budget.preview = lambda: page(None)
    detail = replace(DETAIL, lines_max=FILE_LINES_MAX) if entry.is_file else DETAIL
    files = list[FoundFile]()
    has_more = False
    with closing(search.files(matcher, detail, job.start)) as found:
        for file in found:
            has_more = len(files) == FILES_MAX
            if has_more:
                break
            files.append(file)

    following = ""
    if has_more or search.is_out_of_time:
        # The position is valid only in this commit, and the branch may move.
        query = urlencode({"q": job.query, "start": search.position})
        following = f"{links_of(job).at(top).to('find', job.path)}?{query}"
    result = page(
        replace(
            view,
            files=files,
            skipped=search.skipped,
            has_partial_counts=bool(following or job.start),
            following=following,
            is_one_file=entry.is_file,
        )
    )
    result.hurried = search.is_out_of_time
    return result


def _names(search: RevisionSearch, query: str) -> list[tuple[str, str]]:
    """Returns the paths that contain every word of the query, each with its object's ID.
    File names with the last word come first; ties sort by path length."""
    words = query.casefold().split()
    if not words:
        return list(search.entries())

    def matches(path: str) -> bool:
        return all(map(path.casefold().__contains__, words))

    def rank(entry: tuple[str, str]) -> tuple[bool, int]:
        path, _ = entry
        return words[-1] not in path.casefold().rpartition("/")[2], len(path)

    return sorted((entry for entry in search.entries() if matches(entry[0])), key=rank)
