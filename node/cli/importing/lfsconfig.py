"""Finds committed ``.lfsconfig`` files that name a server.
Every clone then uses that server for its large files."""

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass

from node.cli.client.sending.local import LocalGitFailed, LocalRepository
from node.cli.importing.source import shown
from node.common.text.shell import quoted
from node.common.text.wording import counted

KEYS = r"^(lfs\.(url|pushurl)|remote\..*\.lfs(push)?url)$"
VERSIONS_MAX = 100
"""The maximum number of versions of ``.lfsconfig`` to read."""


@dataclass(frozen=True, slots=True)
class Redirect:
    key: str
    url: str


def redirects_in(
    local: LocalRepository, refs: Mapping[str, str], head: str | None
) -> dict[Redirect, list[str]]:
    """Maps each server setting in ``.lfsconfig`` to the branches and tags that use it.
    The default branch is listed first."""
    names = sorted(
        (ref for ref in refs if ref.startswith(("refs/heads/", "refs/tags/"))),
        key=lambda ref: (ref != head, ref),
    )
    asked = (f"{refs[ref]}:.lfsconfig" for ref in names)
    versions: dict[str, list[str]] = {}
    for ref, line in zip(
        names, local.lines("cat-file", "--buffer", "--batch-check", given=asked), strict=True
    ):
        oid, kind, *_ = line.split()
        if kind == "blob":
            versions.setdefault(oid, []).append(ref)
    found: dict[Redirect, list[str]] = {}
    for oid, holders in list(versions.items())[:VERSIONS_MAX]:
        with suppress(LocalGitFailed):  # the file has no such key, or is malformed
            for entry in local.run(
                "config", "--no-includes", "--null", "--blob", oid, "--get-regexp", KEYS
            ).split("\0"):
                key, _, url = entry.partition("\n")
                if url:
                    found.setdefault(Redirect(key, url), []).extend(holders)
    return found


def warnings_about(redirects: Mapping[Redirect, list[str]], clone_url: str) -> list[str]:
    """Returns advice for each setting that points somewhere other than ``clone_url``."""
    endpoint = f"{clone_url}/info/lfs"
    found = []
    for redirect, refs in redirects.items():
        if shown(redirect.url).rstrip("/").lower() != endpoint.lower():
            where = refs[0] + (
                f" and {counted(len(refs) - 1, 'other ref')}" if len(refs) > 1 else ""
            )
            found.append(
                f".lfsconfig on {where} keeps the large files of all clones on "
                f"{shown(redirect.url)}\n"
                "  Before you switch that server off, run this on each branch, then commit and "
                "push:\n"
                f"    git config --file .lfsconfig --unset-all {quoted(redirect.key)}\n"
                "  To check out tags and older commits, a clone also needs:\n"
                f"    git config lfs.url {quoted(endpoint)}"
            )
    return found
