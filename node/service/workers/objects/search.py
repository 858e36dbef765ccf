"""Searches file contents for the REST API."""

from itertools import count

import msgspec

from node.service.workers.charsets import decode_field
from node.service.workers.git import Absent, Git, Unreadable
from node.service.workers.jobs import PARTIAL_CACHE_S
from node.service.workers.objects.calls import CallResult, Search
from node.service.workers.objects.lookup import valid

CHECK_S = 0.8
GREP_S = 3.0
TEXT_LENGTH_MAX = 500


def run(git: Git, job: Search) -> CallResult:
    try:
        commit = git.commit_id(job.oid, job.rev)
        path = git.locate(job)[1].path
    except Absent as absent:
        return CallResult(problem="no-such-path", detail=str(absent), cache_s=0)
    if job.regex:
        try:
            git.grep(
                job.query,
                git.object_format.empty_tree,
                "",
                CHECK_S,
                regex=True,
                ignore_case=job.ignore_case,
            )
        except Unreadable as error:
            # This error means that the pattern is invalid, not that the repository is corrupt.
            reason = str(error).rpartition(": ")[2]
            return CallResult(
                problem="invalid-request", detail=f"The regular expression is not valid: {reason}."
            )
    numbers = count(1)
    found, complete = git.grep(
        job.query,
        commit,
        path,
        GREP_S,
        regex=job.regex,
        ignore_case=job.ignore_case,
        enough=lambda match: next(numbers) > job.matches_max,
    )
    matches = [
        {
            "path": name.decode(errors="replace"),
            "line": int(number),
            "text": valid(decode_field(text)).removesuffix("\r")[:TEXT_LENGTH_MAX],
        }
        for name, number, text in found[: job.matches_max]
    ]
    body = msgspec.json.encode(
        {"commit": commit, "matches": matches, "complete": complete and len(found) == len(matches)}
    )
    return CallResult(body) if complete else CallResult(body, cache_s=PARTIAL_CACHE_S)
