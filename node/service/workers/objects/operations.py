"""Runs one ``Call`` in a worker."""

from collections.abc import Callable, Mapping
from functools import partial

from node.service.workers.git import Absent, Git, TooMuch
from node.service.workers.jobs import RESULT_BYTES_MAX
from node.service.workers.objects import history, merge, reads, trees, writes
from node.service.workers.objects.calls import Call, CallResult, Refused
from node.service.workers.objects.lookup import valid

PACK_BYTES_MAX = 16 * 1024**2
MESSAGE_LENGTH_MAX = 400

_READS = (
    reads.contents,
    reads.readme,
    reads.blob,
    trees.tree,
    reads.git_commit,
    reads.tag,
    reads.ref,
    reads.refs,
    reads.tags,
)
_HISTORY = (
    history.navigate,
    history.log,
    history.summary,
    history.commit,
    history.compare,
    history.commits_ahead,
    history.files_ahead,
)
_WALKS = (history.log, history.compare)
"""The operations that may read the commit-graph. A write can depend on ``navigate``."""
_COMMITS = (
    writes.put_file,
    writes.delete_file,
    writes.commit_files,
    writes.repeat_commit,
    merge.merge,
)
_OBJECTS = (
    writes.create_blob,
    writes.create_tree,
    writes.create_commit,
    writes.create_tag,
    writes.set_ref,
)

OPERATIONS: Mapping[str, Callable[[Git, Call], CallResult]] = {
    each.__name__: each for each in (*_READS, *_HISTORY, *_COMMITS, *_OBJECTS)
}


def run(git: Git, call: Call) -> CallResult:
    """Runs the call. Only successful reads may be cached."""
    operation = OPERATIONS[call.operation]
    answer = partial(operation, git, call)
    try:
        result = git.with_graph(answer) if operation in _WALKS else answer()
    except Absent as absent:
        return CallResult(
            problem="content-absent",
            detail=valid(f"Not Found: {absent}"[:MESSAGE_LENGTH_MAX]),
            cache_s=0,
        )
    except Refused as refused:
        return CallResult(
            problem=refused.problem, detail=valid(str(refused)[:MESSAGE_LENGTH_MAX]), cache_s=0
        )
    if len(result.pack) > PACK_BYTES_MAX or len(result.body) > RESULT_BYTES_MAX:
        raise TooMuch
    if call.body:
        result.cache_s = 0
    return result
