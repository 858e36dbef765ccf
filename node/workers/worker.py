"""The worker process that renders pages. It reads one job at a time, and exits when the node closes its input."""

import os
import resource
import sys
import traceback
from collections.abc import Callable, Mapping

import msgspec

from node.workers.git import Absent, Git, TooMuch, Unreadable
from node.workers.html import blame, commits, downloads, files, refs, search
from node.workers.html.rendering import render, templates
from node.workers.jobs import HEAD_BYTES, HTML_BYTES_MAX, Job, Made, framed
from node.workers.objects import operations

MEMORY_BYTES_MAX = 512 * 1024**2
"""The memory limit for this process, and for each git process."""

MAKERS: Mapping[str, Callable[[Git, Job], Made]] = {
    "files": files.make,
    "log": commits.log,
    "commit": commits.one,
    "compare": commits.compare,
    "refs": refs.make,
    "find": search.make,
    "grep": search.as_json,
    "blame": blame.make,
    "blob": downloads.blob,
    "patch": downloads.patch,
    "archive": downloads.archive,
    "github": operations.make,
}


def make(job: Job) -> Made:
    git = Git(job.folder)
    try:
        made = MAKERS[job.kind](git, job)
        if len(made.html) > HTML_BYTES_MAX:
            raise TooMuch
    except Absent as absent:
        return Made("Not found", render("instead.html", job, said=str(absent), command=""), 404)
    except (TooMuch, MemoryError):
        html = render("instead.html", job, said="Too large to show here. In a clone, run:", command=git.advice)
        return Made("Too large to show", html, 422, hurried=True)
    except Unreadable as error:
        return Made(unreadable=str(error))
    except Exception:
        return Made(fault=traceback.format_exc().encode(errors="replace").decode())
    return made


def main() -> None:
    for name in templates().list_templates():
        templates().get_template(name)
    resource.setrlimit(resource.RLIMIT_DATA, (MEMORY_BYTES_MAX, MEMORY_BYTES_MAX))
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    jobs, answers, made = sys.stdin.buffer, sys.stdout.buffer, Made()
    while True:
        answers.write(framed(made))  # the first answer signals that this process is ready
        answers.flush()
        if not (head := jobs.read(HEAD_BYTES)):
            return
        made = make(msgspec.msgpack.decode(jobs.read(int.from_bytes(head)), type=Job))


if __name__ == "__main__":
    try:
        main()
    except BrokenPipeError:  # the node has died
        os._exit(0)
