"""Reads the repository that is imported, with stock git and this user's own settings and passwords."""

import os
import re
import shutil
import subprocess
from pathlib import Path

from node.command.output import CommandError, Output

NAMESPACES = ("refs/heads/", "refs/tags/", "refs/notes/")
"""GitHub and others have more, such as pull requests. They are not copied."""


def default_branch(source: str) -> str | None:
    """The branch that a clone checks out."""
    return branch_in(_git("ls-remote", "--symref", source, "HEAD", "refs/heads/*"))


def branch_in(listing: str) -> str | None:
    """From ``git ls-remote --symref``. A server that does not tell it still tells the commit; ``None``: no such branch."""
    refs, pointed = {}, None
    for line in listing.splitlines():
        value, _, ref = line.partition("\t")
        if value.startswith("ref: ") and ref == "HEAD":
            pointed = value.removeprefix("ref: ")
        else:
            refs[ref] = value
    if pointed in refs:
        return pointed
    same = [ref for ref, oid in refs.items() if ref != "HEAD" and oid == refs.get("HEAD")]
    return next((ref for ref in ("refs/heads/main", "refs/heads/master", *same) if ref in same), None)


def download(source: str, copy: Path, output: Output) -> tuple[dict[str, str], Path | None]:
    """(ref → object name, the one pack with all objects)."""
    output.progress(f"reading {shown(source)}")
    # A clone takes branches and tags by itself. Without --no-local it would copy a near repository file by file.
    notes = "remote.origin.fetch=+refs/notes/*:refs/notes/*"
    _git("-c", "clone.defaultRemoteName=origin", "clone", "--bare", "--no-local", "--template=", "-c", notes, source, str(copy))
    here = f"--git-dir={copy}"
    listing = _git(here, "for-each-ref", "--format=%(refname) %(objectname)", *NAMESPACES)
    packs = list(copy.glob("objects/pack/*.pack"))
    if len(packs) > 1:
        _git(here, "repack", "-a", "-d", "--quiet")
        packs = list(copy.glob("objects/pack/*.pack"))
    return dict(line.split(" ") for line in listing.splitlines()), packs[0] if packs else None


def large_files(copy: Path, head: str | None, output: Output, *, missing: bool) -> dict[str, Path]:
    """Downloads the files of Git LFS that any commit points to. ``missing``: those that cannot be had are left out."""
    here, problem = f"--git-dir={copy}", ""
    if shutil.which("git-lfs"):
        if _run(here, "-c", "lfs.storage=lfs", "lfs", "fetch", "--all", "origin").returncode:
            problem = "git lfs fetch failed, for the reason above"
    elif head and not _run(here, "grep", "--quiet", "filter=lfs", head, "--", "*.gitattributes").returncode:
        problem = "it has large files, and git-lfs is not installed (apt-get install git-lfs)"
    if problem and not missing:
        raise CommandError(f"{problem}; to go on without those files, add --missing-files")
    if problem:
        output.warning(problem)
    return {path.name: path for path in sorted(copy.glob("lfs/objects/??/??/*"))}


def shown(source: str) -> str:
    """Without a password that stands in the URL: logs of CI are kept."""
    return re.sub(r"(?<=://)[^/@]*@", "", source)


def _git(*arguments: str) -> str:
    """What it prints."""
    if (done := _run(*arguments)).returncode != 0:
        what = next(word for word in arguments if word in ("ls-remote", "clone", "for-each-ref", "repack"))
        raise CommandError(f"git {what} failed, for the reason above")
    return done.stdout


def _run(*arguments: str) -> "subprocess.CompletedProcess[str]":
    """Its progress and its questions go to the terminal."""
    kept = {name: value for name, value in os.environ.items() if name not in ("GIT_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE")}
    try:
        return subprocess.run(["git", *arguments], env=kept, stdout=subprocess.PIPE, text=True, check=False)
    except FileNotFoundError as error:
        raise CommandError("git is not installed; run: apt-get install git") from error
