"""Brings the pull requests of one repository up to date, and later compares them with the source's.

The cluster stores all that a run needs to know of earlier ones. Each pull request has a version
(``versions.py``), so an interrupted run repeats only the listing. The repository has a cursor: all
that the source had changed before that time has arrived. It moves at the end of a run, and never
past a pull request that has failed.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence, Set
from contextlib import AbstractContextManager, closing, nullcontext
from itertools import batched
from typing import Any

from node.cli.client.errors import CommandError, Exit
from node.cli.client.progress import Progress, Reporter
from node.cli.client.rest import NodeSilent
from node.cli.importing.hosts import left_behind
from node.cli.importing.hosts.api import SourceApi
from node.cli.importing.hosts.listing import GITEA, GITHUB, Host
from node.cli.importing.hosts.plan import Move, tally
from node.cli.importing.numbers import last_in
from node.cli.importing.people.directory import Directory
from node.cli.importing.pointers import some_of
from node.cli.importing.pulls.cluster import ClusterPulls, NotTaken
from node.cli.importing.pulls.commits import Commits
from node.cli.importing.pulls.gitea.source import GiteaPulls
from node.cli.importing.pulls.github.source import GithubPulls, obstacle
from node.cli.importing.pulls.model import Listed, PullSource, SourcePull, Unreadable
from node.cli.importing.pulls.reader import read_all
from node.cli.importing.pulls.translation import translated
from node.cli.importing.pulls.versions import Version
from node.cli.importing.pulls.writer import Outgoing, Writer
from node.cli.importing.repository import Imported, Job
from node.cli.importing.settings import despite_archived
from node.common.import_source import source_digest
from node.common.text.wording import counted, some
from node.records.pulls.records import branch_ref

SOURCES: Mapping[str, Callable[[SourceApi, Host, str], PullSource[Any]]] = {
    GITEA: GiteaPulls,
    GITHUB: GithubPulls,
}
BATCH_PULLS = 200
OVERLAP_MS = 60_000
"""A listing begins this long before the cursor, because a change may become visible late."""


class PullCopier:
    """It records problems in the move, so that the rest of the repository is still imported."""

    def __init__(
        self,
        url: str,
        host: Host,
        api: SourceApi,
        move: Move,
        job: Job,
        directory: Directory,
        reporter: Reporter,
    ) -> None:
        self._url = url
        self._host = host
        self._api = api
        self._move = move
        self._job = job
        self._directory = directory
        self._reporter = reporter
        self._progress = Progress(reporter)
        self._source = SOURCES[host.product](api, host, move.hosted.path)
        self._cluster: ClusterPulls | None = None
        self._versions: dict[int, Version] = {}
        self._cursor = 0
        self._total: int | None = None
        self._listed: dict[int, int] = {}
        """When each pull request had last changed, as this run has seen it."""
        self._heads_listed_ms = 0
        self._is_cut_short = False
        """Whether this run may have missed any pull request."""
        self._problems: dict[int, str] = {}
        self._notes = defaultdict[str, list[int]](list)
        self._written = 0

    def copy(self, imported: Imported) -> bool:
        """Returns whether anything was written."""
        move = self._move
        self._total = self._count()
        if self._total == 0 or (self._total is None and not last_in(imported.source.listing())):
            return False
        cluster = ClusterPulls(
            self._url, move.name, source_digest(move.source), imported.folder.copy
        )
        try:
            self._check_source()
            self._read_versions(cluster)
        except NotTaken as error:
            move.notes.append(f"its pull requests stay behind: {error}")
            return False
        self._cluster = cluster
        try:
            self._copy_changes(imported, cluster)
        except (CommandError, NodeSilent) as error:
            imported.folder.keep = True
            self._give_up(error)
        self._report()
        return bool(self._written)

    def compare(self) -> dict[str, Any]:
        """Reads both sides again. Raises ``CommandError`` and ``NodeSilent``."""
        if self._cluster is None:
            return {}
        move = self._move
        self._read_versions(self._cluster)
        changed = [] if self._is_cut_short else self._changed_meanwhile()
        total = self._count() or len(self._listed.keys() | self._versions.keys())
        absent = max(total - len(self._versions), 0)
        incomplete = {number for number, each in self._versions.items() if not each.is_complete}
        differing = sorted({*self._problems, *incomplete, *changed})
        unnamed = max(absent - sum(number not in self._versions for number in differing), 0)
        if changed:
            problem = f"{_some(changed)} changed during the import; run the command with --update"
            move.fail(problem, "differs")
        elif unnamed and not self._is_cut_short:
            self._fail([f"the source counts {total:,}, but lists {unnamed:,} fewer"])
        move.left_behind["pull_requests"] = absent
        versions = self._versions.values()
        move.left_behind["attachments"] = sum(each.attachments for each in versions)
        move.left_behind["review_requests"] = sum(each.review_requests for each in versions)
        entry = tally(total, [f"#{number}" for number in differing], [])
        entry["equal"] = max(entry["equal"] - unnamed, 0)
        return {"pull_requests": entry | {"written": self._written}}

    def _check_source(self) -> None:
        is_github = self._host.product == GITHUB
        if is_github and (reason := obstacle(self._api, self._host, self._move.hosted.path)):
            raise NotTaken(reason)

    def _count(self) -> int | None:
        return left_behind.pull_requests(self._api, self._host, self._move.hosted)

    def _read_versions(self, cluster: ClusterPulls) -> None:
        texts, self._cursor = cluster.versions()
        self._versions = {number: Version.parse(text) for number, text in texts.items()}

    def _copy_changes(self, imported: Imported, cluster: ClusterPulls) -> None:
        started_ms = self._api.time_ms
        if not self._cursor:
            self._reporter.progress("reading its pull requests")
        commits = Commits(imported.source, imported.folder.copy)
        writer = Writer(self._url, self._job, self._host, imported, cluster, self._reporter)
        pairs = read_all(self._source, self._unknown(), self._probe)
        with closing(pairs):
            for batch in batched(self._new(pairs), BATCH_PULLS, strict=False):
                self._list_heads(commits, max(pull.updated_ms for pull, _ in batch))
                newer = commits.refs.keys() - imported.report.refs.keys()
                self._write(list(self._with_branches(batch, newer)), commits, writer)
        if self._is_cut_short:
            return
        failed = [] if self._job.missing_pulls else [self._listed[each] for each in self._problems]
        latest = max(self._listed.values(), default=0)
        cursor = max(min(started_ms, latest, *failed), 0)
        # A run that has found nothing new writes only if that shortens the next one.
        if cursor > self._cursor + (0 if self._written else OVERLAP_MS):
            with self._despite_archived():
                cluster.store_cursor(cursor)

    def _unknown(self) -> Iterator[Listed]:
        """Yields the entries that must be read. A failure of the listing only ends it."""
        since_ms = max(self._cursor - OVERLAP_MS, 0)
        versions = self._versions
        outdated = {number for number, each in versions.items() if self._is_outdated(each)}
        try:
            for entry in self._first_seen(self._source.listing(since_ms)):
                if entry.number in outdated or not self._version_of(entry).is_of(entry):
                    yield entry
            outdated -= self._listed.keys()
            is_short = len(self._listed.keys() | versions.keys()) < (self._total or 0)
            if since_ms and (outdated or is_short):
                for entry in self._first_seen(self._source.listing(0)):
                    if entry.number in outdated or entry.number not in versions:
                        yield entry
        except CommandError as error:
            if error.code is Exit.FAILED:
                self._is_cut_short = True
                self._fail([str(error)])
            else:
                self._give_up(error)

    def _is_outdated(self, version: Version) -> bool:
        """Whether a pull request must be read again, although the source has not changed it."""
        is_accepted = version.is_complete or self._job.missing_pulls
        return not is_accepted or version.lacks_accounts(self._directory)

    def _first_seen(self, entries: Iterable[Listed]) -> Iterator[Listed]:
        for entry in entries:
            if entry.number not in self._listed:
                self._listed[entry.number] = entry.updated_ms
                self._report_progress()
                yield entry

    def _new(
        self, pairs: Iterable[tuple[Listed, SourcePull | Unreadable]]
    ) -> Iterator[tuple[SourcePull, Version]]:
        for entry, pull in pairs:
            self._report_progress()
            if isinstance(pull, Unreadable):
                self._problems[pull.number] = pull.problem
                continue
            earlier = self._version_of(entry)
            version = Version.of(entry, pull, self._directory, earlier)
            if not version.has_content_of(earlier):
                yield pull, version

    def _list_heads(self, commits: Commits, updated_ms: int) -> None:
        """Lists them again if they may have moved. The source's clock shows whole seconds."""
        if updated_ms >= self._heads_listed_ms - 1000:
            self._heads_listed_ms = self._api.time_ms
            commits.list_heads()

    def _with_branches(
        self, batch: Iterable[tuple[SourcePull, Version]], newer: Set[str]
    ) -> Iterator[tuple[SourcePull, Version]]:
        """Holds back an open pull request whose branch has yet to arrive, because it would become
        a proposal for good."""
        for pull, version in batch:
            if pull.state == "open" and not pull.is_from_fork and branch_ref(pull.branch) in newer:
                self._problems[pull.number] = "its branch is new; --update brings both"
            else:
                yield pull, version

    def _write(
        self, batch: Sequence[tuple[SourcePull, Version]], commits: Commits, writer: Writer
    ) -> None:
        pulls = [pull for pull, _ in batch]
        outgoing = [
            Outgoing(
                translated(pull, span, self._directory, str(version)),
                version,
                pull.fork_path,
                problem="git cannot fetch its commits" if span.is_unfetched else "",
            )
            for (pull, version), span in zip(batch, commits.spans(pulls), strict=True)
        ]
        with self._despite_archived():
            writer.write(outgoing)
        for each in outgoing:
            number = each.pull.number
            if each.is_stored and each.version != self._versions.get(number):
                self._written += 1
            if each.problem:
                self._problems[number] = each.problem
            for note in each.notes:
                self._notes[note].append(number)

    def _despite_archived(self) -> AbstractContextManager[None]:
        """A job for a cluster without access control has no settings."""
        has_settings = self._job.archived is not None
        return despite_archived(self._url, self._move.name) if has_settings else nullcontext()

    def _changed_meanwhile(self) -> list[int]:
        since_ms = max(self._cursor - OVERLAP_MS, 1)
        return sorted(
            {
                entry.number
                for entry in self._source.listing(since_ms)
                if entry.updated_ms > self._listed.get(entry.number, since_ms - 1)
            }
        )

    def _version_of(self, entry: Listed) -> Version:
        return self._versions.get(entry.number, Version())

    def _probe(self) -> None:
        self._api.get(self._host.api_url(self._move.hosted.path))

    def _report_progress(self) -> None:
        total = f" of {self._total:,}" if self._total and not self._cursor else ""
        self._progress.report(
            f"{len(self._listed):,}{total} pull requests listed, {self._written:,} written"
        )

    def _report(self) -> None:
        self._move.notes += (f"{_some(numbers)}: {note}" for note, numbers in self._notes.items())
        self._fail([f"#{number}: {problem}" for number, problem in sorted(self._problems.items())])

    def _give_up(self, error: CommandError | NodeSilent) -> None:
        self._is_cut_short = True
        self._move.fail(
            f"its pull requests are incomplete: {error}; run the command again to continue"
        )

    def _fail(self, problems: list[str]) -> None:
        if self._job.missing_pulls:
            self._move.notes += (f"left out of its pull requests: {each}" for each in problems)
        elif problems:
            self._move.fail(
                "some of its pull requests are incomplete; run the command again, "
                f"or add --missing-pulls to accept that:{some_of(problems)}"
            )


def _some(numbers: Sequence[int]) -> str:
    names = some([f"#{number}" for number in sorted(numbers)])
    return f"{counted(len(numbers), 'pull request')} ({names})"
