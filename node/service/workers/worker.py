"""A worker process. It reads one job at a time, and exits when the node closes its input."""

import os
import resource
import select
import signal
import sys
import threading
import traceback
from contextlib import suppress
from pathlib import Path

import msgspec

from node.service.workers.budget import Budget
from node.service.workers.editing import operations as edit_operations
from node.service.workers.editing.jobs import EditJob
from node.service.workers.git import Git, TooMuch, Unreadable
from node.service.workers.html import comments, commit_ids, pages
from node.service.workers.html.comments_job import CommentsJob
from node.service.workers.html.commit_ids import CommitIdsJob
from node.service.workers.html.formatting import templates
from node.service.workers.html.job import PageJob
from node.service.workers.index import reading
from node.service.workers.index.jobs import IndexJob
from node.service.workers.jobs import HEAD_BYTES, MEMORY_BYTES, Limits, Result, framed
from node.service.workers.objects import operations, search
from node.service.workers.objects.calls import Call, Search
from node.service.workers.processes import KEPT_S, KeptProcesses
from node.service.workers.pulls import operations as pull_operations
from node.service.workers.pulls.jobs import PullJob

AnyJob = PageJob | Call | Search | PullJob | EditJob | CommentsJob | CommitIdsJob | IndexJob


def run(job: AnyJob, budget: Budget, kept: KeptProcesses | None = None) -> Result:
    if kept is not None and not isinstance(job, IndexJob):
        kept.turn_to(job.folder, job.copy)
    git = Git(job.folder, budget, kept)
    try:
        if isinstance(job, PageJob):
            return pages.run(git, job)
        if isinstance(job, CommentsJob):
            return comments.run(job, budget)
        if isinstance(job, CommitIdsJob):
            return commit_ids.run(git, job)
        if isinstance(job, IndexJob):
            return reading.run(job)
        if isinstance(job, PullJob):
            return pull_operations.run(git, job)
        if isinstance(job, EditJob):
            return edit_operations.run(git, job)
        return operations.run(git, job) if isinstance(job, Call) else search.run(git, job)
    except TooMuch, MemoryError:
        return job.result_type(starved=True) if budget.is_starved else job.too_large()
    except Unreadable as error:
        return job.result_type(unreadable=str(error))
    except Exception:
        return job.result_type(fault=traceback.format_exc().encode(errors="replace").decode())


def main() -> None:
    for name in templates().list_templates():
        templates().get_template(name)
    # The hard limit stays, so that a walk can be given more.
    _, hard = resource.getrlimit(resource.RLIMIT_DATA)
    resource.setrlimit(resource.RLIMIT_DATA, (MEMORY_BYTES, hard))
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    with suppress(OSError):  # if memory runs out, the kernel kills a worker rather than the node
        Path("/proc/self/oom_score_adj").write_text("1000")

    threading.Thread(target=_end_with_node, daemon=True).start()
    _send(Result())  # tells the pool that this worker is ready
    kept = KeptProcesses()
    while frame := _receive():
        budget = Budget(msgspec.msgpack.decode(frame, type=Limits), _announce)
        job = msgspec.msgpack.decode(_receive(), type=AnyJob)
        with budget.enforced():
            result = run(job, budget, kept)
        result.worked_s = budget.worked_s
        _send(result)
        if kept and not _has_input(KEPT_S):
            kept.close()


def _end_with_node() -> None:
    """Kills this worker and its git processes when its input is closed, even during a long job."""
    hang_up = select.poll()
    hang_up.register(sys.stdin, select.POLLHUP)
    hang_up.poll()
    os.killpg(os.getpid(), signal.SIGKILL)


def _announce(preview: Result | None) -> None:
    result = preview or Result()
    result.interim = True
    _send(result)


def _has_input(wait_s: float) -> bool:
    """The node sends one job at a time, so none waits in the input's buffer."""
    readable, _, _ = select.select([sys.stdin], [], [], wait_s)
    return bool(readable)


def _receive() -> bytes:
    return sys.stdin.buffer.read(int.from_bytes(sys.stdin.buffer.read(HEAD_BYTES)))


def _send(result: Result) -> None:
    sys.stdout.buffer.write(framed(result))
    sys.stdout.buffer.flush()


if __name__ == "__main__":
    try:
        main()
    except BrokenPipeError:  # the node has died
        os._exit(0)
