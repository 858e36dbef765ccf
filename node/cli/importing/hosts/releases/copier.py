"""Brings the releases of one repository up to date, and later compares them with the source's.

The cluster records the origin of each imported release and file. An update therefore follows the
source wherever nothing was changed here, and downloads only files that have changed. As with refs,
only ``--prune`` overwrites what was made or edited here, and deletes imported releases and files
that the source lacks. It deletes none that were made here, because unlike a ref they cannot be
restored. Deletions come last, and only after a run without errors. Each write is complete by
itself, so a rerun continues an interrupted run.
"""

from collections.abc import Callable, Hashable, Iterator, Sequence
from contextlib import contextmanager, nullcontext
from pathlib import Path
from typing import Any

from node.cli.client.errors import CommandError, Exit
from node.cli.client.progress import Progress, Reporter
from node.cli.client.sending.uploads import PROGRESS_S
from node.cli.importing.hosts.api import SourceApi
from node.cli.importing.hosts.listing import Host
from node.cli.importing.hosts.plan import Move, tally
from node.cli.importing.hosts.releases.cluster import Asset, ClusterReleases, Stored
from node.cli.importing.hosts.releases.download import Download, FileLost
from node.cli.importing.hosts.releases.model import File, Release, Releases
from node.cli.importing.hosts.releases.source import read_releases
from node.cli.importing.pointers import some_of
from node.cli.importing.report import announce_losses
from node.cli.importing.repository import Job
from node.cli.importing.settings import despite_archived
from node.cli.importing.workspace import workspace
from node.common.text.wording import counted, some

ERRORS_MAX = 10
"""After this many errors, the rest of the repository's releases would probably fail too."""
_KEYS: Sequence[tuple[Callable[[Release], Hashable], Callable[[Stored], Hashable]]] = (
    # A tag has only one published release, so this pair comes first. It also covers a release that
    # was deleted and made again.
    (
        lambda there: not there.text.draft and there.text.tag_name,
        lambda here: not here.draft and here.tag_name,
    ),
    (lambda there: there.id, lambda here: here.imported and here.imported.id),
    (lambda there: there.text, lambda here: here.text),
    # An imported draft may have been made again or published. A draft that was made here is never
    # paired by its tag alone.
    (
        lambda there: there.text.tag_name,
        lambda here: here.draft and here.imported and here.tag_name,
    ),
)


class Copier:
    """Methods raise ``CommandError`` and ``NodeSilent``."""

    _cluster: ClusterReleases

    def __init__(
        self, url: str, host: Host, api: SourceApi, move: Move, job: Job, reporter: Reporter
    ) -> None:
        self._url = url
        self._host = host
        self._api = api
        self._move = move
        self._job = job
        self._progress = Progress(reporter, PROGRESS_S)
        self._reporter = reporter
        self._is_listed = False
        self._errors: list[str] = []
        self._kept: list[str] = []
        """The releases and files that differ, and stay because they were made or edited here."""
        self._checksums: dict[tuple[str, str], str | None] = {}
        """The result of each download by URL and version.
        ``None`` stands for a file that is left out."""

    def read(self) -> Releases:
        """Lists the source's releases.
        A failure is recorded, so that the Git data is still imported."""
        if self._move.wiki_of:
            return Releases(listed=False)
        try:
            return self._read()
        except CommandError as error:
            self._errors.append(f"the list: {error}")
            return Releases(
                listed=False, restricted=self._move.hosted.releases_access_level == "private"
            )

    def copy(self, releases: Releases, *, may_be_archived: bool) -> bool:
        """Returns whether anything was written."""
        move = self._move
        self._cluster = ClusterReleases(self._url, self._move.name)
        move.notes += releases.notes
        move.left_behind |= releases.left_behind
        if releases.truncated:
            remedy = (
                "to reach the others, delete copied ones there and use --update without --prune, "
                f"or add {move.exclusion}"
            )
            self._errors.append(f"the source lists only the newest {len(releases.all):,}; {remedy}")
        if releases.all and not (move.report and move.report.refs):
            move.notes.append(
                f"left out: {counted(len(releases.all), 'release')}, "
                "because an empty repository can have none"
            )
            move.left_behind["releases"] = len(releases.all)
        elif releases.listed:
            self._is_listed = True
            with self._cluster.writing(
                despite_archived(self._url, move.name) if may_be_archived else nullcontext()
            ):
                self._copy_all(releases)
        if self._errors:
            move.fail(f"its releases are incomplete:{some_of(self._errors)}")
        if self._kept:
            remedy = "change them at the source, or overwrite them here with --update --prune"
            move.fail(
                "releases or files that were made or edited here differ; "
                f"{remedy}:{some_of(self._kept)}",
                "differs",
            )
        return bool(self._cluster.writes)

    def losses(self) -> list[str]:
        """Describes what ``--prune`` would delete or overwrite, and writes nothing."""
        self._cluster = ClusterReleases(self._url, self._move.name)
        releases = self._read()
        pairs, _ = paired(releases.all, self._cluster.read())
        deleted = {} if releases.truncated else self._lacking(releases)
        return [*self._overwritten(pairs), *deleted.values()]

    def _overwritten(self, pairs: Sequence[tuple[Release, Stored | None]]) -> Iterator[str]:
        """Describes what was made or edited here, and would stay without ``--prune``."""
        for release, old in pairs:
            if old is None:
                continue
            if old.text != release.text and not old.is_untouched:
                yield f"overwrites the release {old.tag_name}"
            own = {asset.name: asset for asset in old.assets if not asset.imported}
            for file in release.files:
                if file.name in own and not self._is_equal(file, own[file.name]):
                    yield (
                        f"overwrites the release file {old.tag_name}/{file.name}, "
                        "unless it equals the source's"
                    )

    def compare(self) -> dict[str, Any]:
        """Reads both sides again.
        Files are equal if they have the source's checksum, or that of a verified download."""
        if not self._is_listed:
            return {}
        pairs, extra = paired(self._read().all, self._cluster.read())
        releases = [
            release.text.tag_name for release, old in pairs if not old or old.text != release.text
        ]
        files = list[str]()
        only_here = list[str]()
        count = 0
        for release, old in pairs:
            assets = {each.name: each for each in (old.assets if old else ())}
            tag = release.text.tag_name
            for file in release.files:
                asset = assets.pop(file.name, None)
                if self._checksums.get((file.url, file.version), "") is not None:
                    count += 1
                    files += [] if asset and self._is_equal(file, asset) else [f"{tag}/{file.name}"]
            only_here += (f"{tag}/{name}" for name in assets)
        tags = [each.tag_name for each in extra]
        if tags or only_here:
            self._move.notes.append(
                f"the source lacks these releases or files: {some(tags + only_here)}"
            )
        if (releases or files) and not self._move.problem:
            problem = (
                f"releases changed during the import ({some(releases + files)}); "
                "run the command with --update"
            )
            self._move.fail(problem, "differs")
        return {
            "releases": tally(len(pairs), releases, tags),
            "release_files": tally(count, files, only_here),
        }

    def _read(self) -> Releases:
        return read_releases(
            self._api, self._host, self._move.hosted, skip_invalid=self._job.skip_invalid_refs
        )

    def _copy_all(self, releases: Releases) -> None:
        pairs, extra = paired(releases.all, self._cluster.read())
        if self._job.prune:
            announce_losses(list(self._overwritten(pairs)), self._reporter)
        own = {each.id for each in extra if not each.imported}
        keeps_latest = bool(own) and not self._job.prune and self._cluster.latest_id() in own
        with workspace(
            f"{self._move.source} releases", self._move.name.lower(), lasting=self._job.update
        ) as folder:
            folder.keep = True  # the next run continues a partial download
            for done, (release, old) in enumerate(pairs):
                self._progress.report(f"{done:,} of {counted(len(pairs), 'release')} copied")
                stored = None
                with self._attempt(release.text.tag_name):
                    stored = self._copy_text(release, old, keeps_latest=keeps_latest)
                assets = {each.name: each for each in stored.assets} if stored else {}
                for file in release.files:
                    if stored and len(self._errors) < ERRORS_MAX:
                        what = f"{release.text.tag_name}/{file.name}"
                        with self._attempt(what):
                            self._copy_file(stored, file, assets.get(file.name), folder.path, what)
                if len(self._errors) >= ERRORS_MAX:
                    break
            folder.keep = bool(self._errors)

        if not self._job.prune or self._errors:
            return
        lacking = self._lacking(releases)
        if lacking:
            # A deletion at the source shifts the pages, so that one reading may miss a release that
            # still exists.
            for each in self._lacking(self._read()):
                if each in lacking:
                    announce_losses([lacking[each]], self._reporter)
                    self._cluster.delete(each)

    @contextmanager
    def _attempt(self, what: str) -> Iterator[None]:
        """Records an error, so that the other releases and files are still copied.
        An unknown outcome ends the copy."""
        try:
            yield
        except CommandError as error:
            if error.code is Exit.UNKNOWN:
                raise CommandError(f"{what}: {error}", error.code) from error
            self._errors.append(f"{what}: {error}")

    def _copy_text(
        self, release: Release, old: Stored | None, *, keeps_latest: bool
    ) -> Stored | None:
        """Returns the release that receives the files, or ``None`` if another release with this tag
        was made here."""
        cluster = self._cluster
        text = release.text
        origin = old.imported if old else None
        if old and old.text != text and not (old.is_untouched or self._job.prune):
            self._kept.append(text.tag_name)
            return old if origin else None
        if old and old.text == text:
            is_current = origin.version == release.version if origin else not self._job.prune
            if is_current:
                return old
        was_latest = (
            origin.version.endswith(":latest") if old and origin and not old.draft else None
        )
        keeps_rank = text.draft or was_latest == release.latest
        return cluster.save(
            release, old, make_latest=None if keeps_rank else release.latest and not keeps_latest
        )

    def _copy_file(
        self, release: Stored, file: File, old: Asset | None, folder: Path, what: str
    ) -> None:
        may_replace = old is None or old.imported is not None or self._job.prune
        is_labeled = old is None or not old.imported or (old.label or "") == file.label
        if old and is_labeled and self._is_equal(file, old):
            return
        if old and not may_replace and (file.sha256 or file.size_bytes not in (None, old.size)):
            self._kept.append(what)
            return
        download = Download(self._api, file, folder, self._cluster.file_bytes_max, self._progress)
        try:
            self._checksums[file.url, file.version] = sha256 = download.run()
        except FileLost as error:
            if not self._job.missing_files:
                raise CommandError(
                    f"{error}; to leave the file behind, add --missing-files"
                ) from error
            self._leave_out(file, f"{what}, which the source does not send")
            return
        if not download.path.stat().st_size:
            self._leave_out(file, f"{what}, which is empty")
        elif not (old and is_labeled and self._is_equal(file, old)):
            if may_replace:
                self._cluster.upload(release, file, download.path, sha256, old)
            else:
                self._kept.append(what)
        download.path.unlink()

    def _leave_out(self, file: File, what: str) -> None:
        self._checksums[file.url, file.version] = None
        self._move.notes.append(f"left out: {what}")
        self._move.left_behind["release_files"] = (
            self._move.left_behind.get("release_files") or 0
        ) + 1

    def _is_equal(self, file: File, asset: Asset) -> bool:
        sha256 = file.sha256 or self._checksums.get((file.url, file.version))
        if sha256:
            return asset.digest == f"sha256:{sha256}"
        return asset.imported is not None and asset.imported.version == file.version

    def _lacking(self, releases: Releases) -> dict[Stored | Asset, str]:
        """Describes what ``--prune`` deletes. Drafts stay unless the source lists one, because
        nothing else proves that the token may see them: ``permissions`` describes the account, and
        a token may have fewer rights."""
        if not releases.listed:
            return {}
        pairs, extra = paired(releases.all, self._cluster.read())
        shows_drafts = any(each.text.draft for each in releases.all)
        found: dict[Stored | Asset, str] = {
            each: f"deletes the release {each.tag_name} with {counted(len(each.assets), 'file')}"
            for each in extra
            if shows_drafts or not each.draft
        }
        for release, old in pairs:
            names = {file.name for file in release.files}
            for asset in old.assets if old else ():
                if asset.name not in names:
                    found[asset] = f"deletes the release file {release.text.tag_name}/{asset.name}"
        return {each: line for each, line in found.items() if each.imported}


def paired(
    there: Sequence[Release], here: Sequence[Stored]
) -> tuple[list[tuple[Release, Stored | None]], list[Stored]]:
    """Returns each of the source's releases with its counterpart, and the releases that exist only
    here."""
    found = dict[str, Stored]()
    free = {each.id: each for each in here}
    for key_there, key_here in _KEYS:
        candidates: dict[Hashable, list[Stored]] = {}
        for stored in sorted(free.values(), key=lambda each: each.id):
            candidates.setdefault(key_here(stored), []).append(stored)
        for release in there:
            if release.id in found:
                continue
            key = key_there(release)
            if key and candidates.get(key):
                oldest = candidates[key].pop(0)
                found[release.id] = free.pop(oldest.id)
    return [(release, found.get(release.id)) for release in there], list(free.values())
