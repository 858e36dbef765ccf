"""A worker process. It reads one job at a time, and exits when the node closes its input."""

import os
import resource
import sys
import traceback

import msgspec

from node.workers.git import Git, TooMuch, Unreadable
from node.workers.html import pages
from node.workers.html.formatting import templates
from node.workers.html.job import PageJob
from node.workers.jobs import HEAD_BYTES, Result, framed
from node.workers.objects import operations, search
from node.workers.objects.calls import Call, Search

MEMORY_BYTES_MAX = 512 * 1024**2
"""The memory limit for this process, and for each git process."""


def run(job: PageJob | Call | Search) -> Result:
    git = Git(job.folder)
    try:
        if isinstance(job, PageJob):
            return pages.run(git, job)
        return operations.run(git, job) if isinstance(job, Call) else search.run(git, job)
    except (TooMuch, MemoryError):
        return job.too_large()
    except Unreadable as error:
        return job.result_type(unreadable=str(error))
    except Exception:
        return job.result_type(fault=traceback.format_exc().encode(errors="replace").decode())


def main() -> None:
    for name in templates().list_templates():
        templates().get_template(name)
    resource.setrlimit(resource.RLIMIT_DATA, (MEMORY_BYTES_MAX, MEMORY_BYTES_MAX))
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    jobs = sys.stdin.buffer
    answers = sys.stdout.buffer
    result = Result()
    while True:
        # The first, empty result tells the pool that this worker is ready.
        answers.write(framed(result))
        answers.flush()
        head = jobs.read(HEAD_BYTES)
        if not head:
            return
        result = run(
            msgspec.msgpack.decode(jobs.read(int.from_bytes(head)), type=PageJob | Call | Search)
        )


if __name__ == "__main__":
    try:
        main()
    except BrokenPipeError:  # the node has died
        os._exit(0)
