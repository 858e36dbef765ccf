"""Searches one revision for the REST API."""

from contextlib import closing

import msgspec

from node.common.answers.repositories import SearchMatch, SearchResult
from node.common.search.matcher import Detail, Matcher
from node.common.search.patterns import from_posix
from node.common.search.query import InvalidQuery, Text
from node.service.workers.git import Absent, Git
from node.service.workers.jobs import PARTIAL_CACHE_S
from node.service.workers.objects.calls import CallResult, Search
from node.service.workers.revision_search import RevisionSearch


def run(git: Git, job: Search) -> CallResult:
    pattern = from_posix(job.query) if job.regex else job.query
    try:
        commit = git.commit_id(job.oid, job.rev)
        path = git.locate(job)[1].path
        matcher = Matcher(Text(pattern, job.regex, job.ignore_case))
    except Absent as absent:
        return CallResult(problem="no-such-path", detail=str(absent), cache_s=0)
    except InvalidQuery as error:
        return CallResult(problem="invalid-request", detail=str(error))

    search = RevisionSearch(git, commit, path, job.index)
    detail = Detail(job.matches_max + 1, follows_match=False)
    matches = list[SearchMatch]()
    with closing(search.files(matcher, detail)) as files:
        for file in files:
            matches += (
                SearchMatch(path=file["path"], line=line["number"], text=line["text"])
                for line in file["lines"]
            )
            if len(matches) > job.matches_max:
                break

    is_cut = len(matches) > job.matches_max or search.is_out_of_time
    result = SearchResult(
        commit=commit,
        matches=matches[: job.matches_max],
        complete=not (is_cut or search.skipped["too_large"]),
        skipped=search.skipped,
    )
    body = msgspec.json.encode(result)
    return CallResult(body, cache_s=PARTIAL_CACHE_S) if search.is_out_of_time else CallResult(body)
