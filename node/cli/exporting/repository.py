"""Creates or updates the mirror of one live repository, with its large files, releases and pull
requests."""

from pathlib import Path
from typing import NamedTuple

from node.cli.client.errors import CommandError
from node.cli.client.progress import Reporter
from node.cli.client.repositories import path_of
from node.cli.client.rest import LOCAL, authorization, get
from node.cli.client.sending.local import LocalRepository
from node.cli.exporting import bare, identity
from node.cli.exporting.large_files import Downloads, Lack, committed_files
from node.cli.exporting.pulls import save_pulls
from node.cli.exporting.releases import list_releases, save_releases
from node.cli.exporting.stored_files import other_files
from node.common.answers.repositories import Repository
from node.protocol.model.names import RepositoryName
from node.storage.gitignore import ignore_folder


class Export(NamedTuple):
    new: bool
    releases: int
    pull_requests: int
    kept: list[Path]
    """The releases, assets and requests of earlier runs that the cluster no longer shows."""
    lacking: dict[str, Lack]


def export_repository(
    url: str, repository: RepositoryName, target: Path, reporter: Reporter, *, local: bool
) -> Export:
    copy = LocalRepository(target)
    headers = {**authorization(url), **(LOCAL if local else {})}
    source = bare.remote_of(url, repository, headers)
    new = not target.exists() or (target.is_dir() and not any(target.iterdir()))
    if new:
        bare.clone(source, target)
        identity.bind(url, copy, repository, new=True, local=local)
    else:
        if not bare.is_mirror(url, copy, repository, local=local):
            raise CommandError(
                f"{target} exists and is not a mirror of {repository}: choose another folder"
            )
        identity.bind(url, copy, repository, new=False, local=local)
        found = get(url, path_of(repository), local=local)
        if found.ok:
            bare.follow_format(copy, found.body_as(Repository))
        bare.fetch(source, copy)
    ignore_folder(target)
    stored = get(url, path_of(repository), local=local).require(
        f"{target} may lack large files", Repository
    )
    bare.fetch_withheld(source, copy, stored, reporter)
    bare.follow(copy, url, stored)

    downloads = Downloads(url, repository, headers, copy, reporter)
    downloads.save(committed_files(copy))
    releases = list_releases(url, repository, local=local)
    kept = save_releases(releases, target, downloads)
    pulls = save_pulls(url, repository, target, reporter, local=local)
    has_others = stored["large_files"] > downloads.uploaded_count
    if has_others and other_files(url, repository, downloads, local=local).missed:
        reporter.progress(
            f"{repository} also stores large files that its commits do not point to; "
            "only repo export --all saves those"
        )
    return Export(new, len(releases), pulls.total, kept + pulls.kept, downloads.lacking)
