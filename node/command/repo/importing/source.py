"""Reads the repository that is imported, with stock git and this user's own settings and passwords."""

import os
import re
import shutil
import subprocess
from pathlib import Path

from node.command.output import CommandError, Output
from node.command.repo.importing.selection import Selection
from node.protocol.model.names import CONFLICTS_PREFIX
from node.protocol.model.outpost_refs import RECOVERED_PREFIX, recovered_ref


def list_refs(source: str) -> str:
    return _git("ls-remote", "--symref", "--", source)


def branch_in(listing: str) -> str | None:
    """Returns the default branch in ``git ls-remote --symref`` output, if any. The fallback is a branch at HEAD's commit."""
    refs, pointed = {}, None
    for line in filter(None, listing.split("\n")):
        value, _, ref = line.partition("\t")
        if value.startswith("ref: ") and ref == "HEAD":
            pointed = value.removeprefix("ref: ")
        else:
            refs[ref] = value
    if pointed in refs:
        return pointed
    same = [ref for ref, oid in refs.items() if ref.startswith("refs/heads/") and oid == refs.get("HEAD")]
    return next((ref for ref in ("refs/heads/main", "refs/heads/master", *same) if ref in same), None)


def download(source: str, copy: Path, selection: Selection, output: Output) -> tuple[dict[str, str], Path | None]:
    """Returns the selected refs with their values, and one pack with all objects."""
    output.progress(f"reading {shown(source)}")
    # A clone fetches branches and tags by default. Without --no-local it would copy a local repository file by file.
    others = [f"--config=remote.origin.fetch=+{pattern}:{pattern}" for pattern in selection.patterns]
    _git(
        "-c", "clone.defaultRemoteName=origin", "clone", "--bare", "--no-local", "--template=", *others, "--", source, str(copy)
    )
    if (copy / "shallow").exists():
        raise CommandError("the source is a shallow clone; run git fetch --unshallow there, or import its origin")
    here = f"--git-dir={copy}"
    lines = (line.partition(" ") for line in _git(here, "for-each-ref", "--format=%(refname) %(objectname)").split("\n"))
    packs = list(copy.glob("objects/pack/*.pack"))
    if len(packs) > 1 or any(copy.glob("objects/??/*")):  # a static web server sends loose objects
        _git(here, "repack", "-a", "-d", "--quiet")
        packs = list(copy.glob("objects/pack/*.pack"))
    refs = {ref: oid for ref, _, oid in lines if ref and selection.accepts(ref)}
    if any(ref.startswith(CONFLICTS_PREFIX) for ref in refs):
        output.progress(f"the refs below {CONFLICTS_PREFIX} are stored below {RECOVERED_PREFIX}")
    return {recovered_ref(ref): oid for ref, oid in refs.items()}, packs[0] if packs else None


def large_files(copy: Path, head: str | None, left_out: list[str], *, missing: bool) -> dict[str, Path]:
    """Downloads the Git LFS files that any commit points to. With ``missing``, unavailable ones are skipped."""
    here, problem = f"--git-dir={copy}", ""
    if shutil.which("git-lfs"):
        if _run(here, "-c", "lfs.storage=lfs", "lfs", "fetch", "--all", "origin").returncode:
            problem = "git lfs fetch failed, for the reason above"
    elif head and not _run(here, "grep", "--quiet", "filter=lfs", head, "--", "*.gitattributes").returncode:
        problem = "it has large files, and git-lfs is not installed (apt-get install git-lfs)"
    if problem and not missing:
        raise CommandError(f"{problem}; to continue without those files, add --missing-files")
    if problem:
        left_out.append(f"large files: {problem}")
    return {path.name: path for path in sorted(copy.glob("lfs/objects/??/??/*"))}


def shown(source: str) -> str:
    """Strips credentials from the URL, because CI logs are retained."""
    return re.sub(r"(?<=://)[^/@]*@", "", source)


def _git(*arguments: str) -> str:
    if (done := _run(*arguments)).returncode != 0:
        what = next(word for word in arguments if word in ("ls-remote", "clone", "for-each-ref", "repack"))
        raise CommandError(f"git {what} failed, for the reason above")
    return done.stdout


def _run(*arguments: str) -> "subprocess.CompletedProcess[str]":
    """Runs git, leaving its progress and prompts on the terminal."""
    kept = {name: value for name, value in os.environ.items() if name not in ("GIT_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE")}
    try:
        return subprocess.run(
            ["git", *arguments], env=kept, stdout=subprocess.PIPE, encoding="utf-8", errors="surrogateescape", check=False
        )
    except FileNotFoundError as error:
        raise CommandError("git is not installed; run: apt-get install git") from error
