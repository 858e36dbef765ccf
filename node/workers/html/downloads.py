"""Finds the id of the object to download. The node then streams it."""

from node.protocol.model.lfs_pointers import file_named_by
from node.workers.charsets import SAMPLE_BYTES, charset_of, is_binary, sample
from node.workers.git import Absent, Git
from node.workers.html.job import PageJob, PageResult


def blob(git: Git, job: PageJob) -> PageResult:
    _, entry = git.locate(job)
    if not entry.is_file:
        raise Absent("The requested path is not a file.")
    head = git.blob(entry.oid, SAMPLE_BYTES)
    charset = "" if is_binary(head) else charset_of(sample(head))
    return PageResult(oid=entry.oid, size_bytes=entry.size, charset=charset, large_file=file_named_by(head) or "")


def patch(git: Git, job: PageJob) -> PageResult:
    (commit,) = git.commits("-n1", git.commit_id(job.oid, job.rev))
    if len(commit.parents) > 1:
        raise Absent("A merge commit cannot be downloaded as a patch.")
    git.advise("format-patch", "-1", job.rev)
    git.output("diff-tree", "-r", "--root", "--name-only", commit.oid)  # fails if nested trees expand to too many paths
    return PageResult(oid=commit.oid)


def archive(git: Git, job: PageJob) -> PageResult:
    return PageResult(oid=git.commit_id(job.oid, job.rev))
