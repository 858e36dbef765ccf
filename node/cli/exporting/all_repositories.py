"""Saves every repository that the caller may read, and lists what it leaves out.
A wiki is a repository like any other.

Each run compares the folder with the cluster, so a run after an interruption fetches only what is
missing. It runs no git for a repository that has not changed (``stamps.py``), unless that has
releases or pull requests, which also show the present names of accounts. A cluster admin's run
needs no request for it either (``unchanged.py``). One repository's failure does not stop the
others, unless the disk is full or the node is gone.
"""

import errno
from collections.abc import Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import TypedDict

from node.cli.backup import Source
from node.cli.client.errors import CommandError
from node.cli.client.progress import Reporter
from node.cli.client.repositories import (
    SELFCHECK_REPOSITORY,
    each_listed,
    path_of,
    repository_name,
    trashed,
)
from node.cli.client.rest import (
    LINEARIZABLE,
    WHERE_TOKENS_ARE,
    NodeSilent,
    authorization,
    first_alive,
    get,
    linearizable_reads,
)
from node.cli.client.sending.local import LocalRepository
from node.cli.exporting import bare
from node.cli.exporting.folder import MirrorFolder, opened
from node.cli.exporting.identity import Identified, identity_of
from node.cli.exporting.large_files import Downloads, Lack, Wanted, committed_files
from node.cli.exporting.pulls import save_pulls
from node.cli.exporting.releases import list_releases, save_releases
from node.cli.exporting.stamps import Basis, large_files_if_unchanged, write_stamp
from node.cli.exporting.stored_files import other_files, stored_files, unreferenced_files
from node.cli.exporting.unchanged import confirmed_bases
from node.common.answers.access import WhoAmI
from node.common.answers.names import Trashed
from node.common.answers.repositories import Repository
from node.common.text.printable import printable
from node.protocol.model.names import RepositoryName
from node.records.access.records import ACCESS_REPOSITORY

INTERNAL = (ACCESS_REPOSITORY.key, SELFCHECK_REPOSITORY)
"""The cluster's own repositories. The first holds the accounts and the hashes of their tokens."""
NEVER_SAVED = (
    "accounts, groups, tokens and keys",
    "rights, protection rules, visibility, topics and quotas",
    "webhooks and push mirrors",
    "commit statuses and file locks",
    "the history of pushes, and commits that no ref reaches",
)


@dataclass(frozen=True, slots=True)
class Saved:
    """The mirror of one repository after this run."""

    repo_id: str
    folder: Path
    new: bool
    large_files: int
    releases: int = 0
    pull_requests: int = 0
    lacking: dict[str, Lack] = field(default_factory=dict)
    unlisted_files: int = 0
    """The number of stored large files that the caller could not list."""
    kept: list[Path] = field(default_factory=list)

    @property
    def unsaved_files(self) -> int:
        return self.unlisted_files + sum(lack.uploaded for lack in self.lacking.values())


@dataclass(slots=True)
class Outcome:
    folder: Path
    left_out: list[str]
    trash: list[Trashed]
    saved: list[Saved] = field(default_factory=list)
    failed: dict[str, str] = field(default_factory=dict)
    """The reason for each repository that was not saved completely."""
    kept: list[Path] = field(default_factory=list)
    """What earlier runs have saved, and the cluster no longer shows."""


class _Permissions(TypedDict):
    admin: bool


class _Described(Identified):
    permissions: _Permissions


@linearizable_reads()
def export_all(url: str, path: Path, reporter: Reporter) -> Outcome:
    """The outcome lists the repositories and files that could not be saved."""
    who = get(url, "/whoami").require("your credential cannot be checked", WhoAmI)
    is_admin = who["cluster_admin"]
    is_anonymous = not (is_admin or who["account"])
    names, bases = _survey(url, reporter, is_admin=is_admin)
    if is_anonymous and not names:
        raise CommandError(f"you are not signed in, and no repository is public {WHERE_TOKENS_ARE}")
    trash = [] if is_anonymous else list(trashed(url))
    with opened(path, reporter) as folder:
        outcome = Outcome(path, _left_out(who), trash)
        current = {name: _if_unchanged(folder, bases[name]) for name in names if name in bases}
        outcome.saved += filter(None, current.values())
        due = [name for name in names if not current.get(name)]
        _save_each(url, due, folder, outcome, reporter, is_admin=is_admin)
        outcome.saved.sort(key=lambda each: each.repo_id.lower())
        shown = {each.folder for each in outcome.saved}
        shown |= {folder.path_of(repository_name(name)) for name in outcome.failed}
        outcome.kept += (each for each in folder.mirrors if each not in shown)
    return outcome


def _survey(url: str, reporter: Reporter, *, is_admin: bool) -> tuple[list[str], dict[str, Basis]]:
    """Returns the names to save, and the states that are known without a further request.

    ``/repos`` is a local read, which may lack the newest repositories.
    A cluster admin can also ask a majority, whose list may include deleted ones."""
    listed = {each["repo_id"].lower(): each for each in each_listed(url)}
    names = set(listed)
    bases: dict[str, Basis] = {}
    if is_admin:
        with closing(Source(url)) as source:
            live = source.names()
            with suppress(CommandError):  # Each repository is then asked for alone.
                bases = confirmed_bases(source, listed, live, reporter)
        others = {name for _, name in live.items()} - names
        names |= {each for each in others if get(url, f"/repos/{each}").status != 404}
    return sorted(names.difference(INTERNAL)), bases


def _left_out(who: WhoAmI) -> list[str]:
    lines: list[str] = []
    if not who["cluster_admin"]:
        lines += (
            f"repositories that {who['name']} may not read; a cluster admin can save them all",
            f"draft releases of repositories to which {who['name']} may not push",
            f"repositories in the trash that {who['name']} may not undelete",
        )
    return [*lines, *NEVER_SAVED]


def _save_each(
    url: str,
    names: Sequence[str],
    folder: MirrorFolder,
    outcome: Outcome,
    reporter: Reporter,
    *,
    is_admin: bool,
) -> None:
    for number, name in enumerate(names, 1):
        reporter.progress(f"saving {name} ({number:,} of {len(names):,})")
        try:
            saved = _save(url, name, folder, reporter, is_admin=is_admin)
        except (CommandError, NodeSilent, OSError) as error:
            reporter.warning(printable(f"{name}: {error}"))
            outcome.failed[name] = str(error)
            obstacle = _obstacle(url, error)
            if obstacle:
                outcome.failed |= dict.fromkeys(names[number:], f"not tried, because {obstacle}")
                return
        else:
            outcome.saved.append(saved)
            outcome.kept += saved.kept


def _obstacle(url: str, error: Exception) -> str:
    """Returns why the remaining repositories would fail too, or an empty string."""
    if isinstance(error, OSError) and error.errno in (errno.ENOSPC, errno.EDQUOT):
        return "the disk is full"
    if isinstance(error, NodeSilent):
        try:
            first_alive([url])
        except CommandError:
            return "the node does not answer"
    return ""


def _save(
    url: str, name: str, folder: MirrorFolder, reporter: Reporter, *, is_admin: bool
) -> Saved:
    stored = get(url, path_of(repository_name(name))).require("it cannot be read", Repository)
    if command := stored["unfinished"]:
        raise CommandError(f"it is incomplete, because '{command}' has not finished writing it")
    repository = repository_name(stored["repo_id"])
    described = _describe(url, repository)
    identity = identity_of(described)

    target = folder.path_of(repository)
    permissions = None if is_admin else described["permissions"]
    basis = Basis(str(repository), stored["digest"], stored["about"], permissions)
    if unchanged := _if_unchanged(folder, basis):
        return unchanged

    # The header also keeps the requests away from outposts, which may lag.
    headers = {**authorization(url), **LINEARIZABLE}
    source = bare.remote_of(url, repository, headers, quiet=True)
    new = folder.place(repository, identity, partial(bare.clone, source))
    copy = LocalRepository(target)
    bare.follow_format(copy, stored)
    if not new:
        bare.fetch(source, copy)
    bare.fetch_withheld(source, copy, stored, reporter)
    bare.follow(copy, url, stored)

    downloads = Downloads(url, repository, headers, copy, reporter)
    downloads.save(committed_files(copy))
    releases = list_releases(url, repository)
    kept = save_releases(releases, target, downloads)
    pulls = save_pulls(url, repository, target, reporter)

    stored_count = stored["large_files"]
    listed: list[Wanted] = []
    if is_admin and stored_count:
        listed = downloads.unasked(stored_files(url, repository))
    elif described["permissions"]["admin"] and stored_count > downloads.uploaded_count:
        listed = downloads.unasked(unreferenced_files(url, repository))
    unlisted = 0
    if listed or stored_count > downloads.uploaded_count:
        others = other_files(url, repository, downloads)
        count_before = downloads.uploaded_count
        downloads.save([each for each in listed if each.sha256 not in others.proposed])
        added = downloads.uploaded_count - count_before
        unlisted = 0 if is_admin else max(others.missed - added, 0)

    # A node answers for the files of a deleted repository as if they had never been uploaded.
    if identity_of(_describe(url, repository)) != identity:
        raise CommandError("another repository has taken its name while it was being saved")
    saved = Saved(
        repo_id=str(repository),
        folder=target,
        new=new,
        large_files=downloads.saved_count,
        releases=len(releases),
        pull_requests=pulls.total,
        lacking=downloads.lacking,
        unlisted_files=unlisted,
        kept=kept + pulls.kept,
    )
    has_only_content = saved == Saved(saved.repo_id, target, new, saved.large_files)
    if has_only_content and not stored.get("withheld"):
        write_stamp(target, basis, saved.large_files)
    return saved


def _if_unchanged(folder: MirrorFolder, basis: Basis) -> Saved | None:
    mirror = folder.path_of(repository_name(basis.name))
    count = large_files_if_unchanged(mirror, basis)
    return None if count is None else Saved(basis.name, mirror, new=False, large_files=count)


def _describe(url: str, repository: RepositoryName) -> _Described:
    return get(url, f"/api/v3{path_of(repository)}").require("it cannot be read", _Described)
