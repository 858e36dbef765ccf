"""Runs one ``Call`` in a worker."""

from collections.abc import Callable, Mapping

import msgspec

from node.workers.git import Absent, Git, TooMuch
from node.workers.jobs import Job, Made
from node.workers.objects import history, merge, reads, writes
from node.workers.objects.calls import Call, Refused
from node.workers.objects.lookup import valid

PACK_BYTES_MAX = 16 * 1024**2
MESSAGE_LENGTH_MAX = 400

_READS = (reads.contents, reads.readme, reads.blob, reads.tree, reads.git_commit, reads.tag, reads.ref, reads.refs)
_HISTORY = (history.log, history.summary, history.commit, history.compare)
_COMMITS = (writes.put_file, writes.delete_file, writes.commit_files, writes.repeat_commit, merge.merge)
_OBJECTS = (writes.create_blob, writes.create_tree, writes.create_commit, writes.create_tag, writes.set_ref)

OPERATIONS: Mapping[str, Callable[[Git, Job, Call], Made]] = {
    each.__name__: each for each in (*_READS, *_HISTORY, *_COMMITS, *_OBJECTS)
}


def make(git: Git, job: Job) -> Made:
    """Runs the job's call. Only successful reads may be cached."""
    call = msgspec.msgpack.decode(job.request, type=Call)
    try:
        made = OPERATIONS[call.operation](git, job, call)
    except Absent as absent:
        return Made(valid(f"Not Found: {absent}"[:MESSAGE_LENGTH_MAX]), problem="content-absent", unfinished=True)
    except Refused as refused:
        return Made(valid(str(refused)[:MESSAGE_LENGTH_MAX]), problem=refused.problem, unfinished=True)
    if len(made.pack) > PACK_BYTES_MAX:
        raise TooMuch
    made.unfinished = bool(call.body)
    return made
