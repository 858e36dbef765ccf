"""Imports or updates one repository. Several threads may do so at once, for different repositories.

1. Stock git lists the source, with this user's own settings and passwords. ``selection.py`` chooses
   the refs, and ``events.py`` warns if webhooks would get many events for them.
2. The repository is created, so that a bad name or a missing right is reported before a long
   download.
3. Stock git creates or updates a local copy (``workspace.py``). Nothing is written until the whole
   source has been read.
4. The large files that the cluster lacks are collected (``large_files.py``) and uploaded, before
   any ref points to them.
5. The refs are written (``plan.py``), in pieces if necessary (``pieces.py``). Branches come last.
   The source's protection rules are in place before that (``protection/``).
6. The refs and large files in the cluster are read again, and compared with the source's.
7. The settings are written, and the record of the run is removed (``run_record.py``).

Unless the import is quick, the repository is marked as incomplete until step 5 ends, so that no
client clones it empty. A new repository is deleted if the import is refused. After an interruption
it keeps what has arrived, and the next run continues (``resumption.py``). A repository that existed
before the run is never deleted.
"""

import os
import shutil
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext, suppress
from dataclasses import dataclass
from pathlib import Path

from node.cli.client.connection import proxy, trust
from node.cli.client.errors import CommandError, Exit
from node.cli.client.progress import Reporter, Silent
from node.cli.client.repositories import (
    clone_url,
    format_field,
    format_in,
    path_of,
    repository_name,
)
from node.cli.client.rest import NodeSilent, authorization, get, linearizable_reads, request
from node.cli.client.sending.local import LocalGitFailed, LocalRepository
from node.cli.client.sending.pieces import Sender, refs_of
from node.cli.client.sending.uploads import absent_from, upload_all
from node.cli.client.writes import settled, show_notes, write
from node.cli.importing.baseline import Baseline
from node.cli.importing.events import expected_events, hooks_of, review_events
from node.cli.importing.large_files import collect
from node.cli.importing.lfsconfig import redirects_in, warnings_about
from node.cli.importing.numbers import continue_above, last_in
from node.cli.importing.plan import Plan, plan
from node.cli.importing.pointers import Pointer, pointers_in, some_of
from node.cli.importing.protection.copier import RuleCopier
from node.cli.importing.protection.merge_copier import copy_merging
from node.cli.importing.protection.owners import owner_differences
from node.cli.importing.protection.reading import rules_at
from node.cli.importing.protection.source_rules import SourceRules, Translation, translate
from node.cli.importing.report import Report, announce_losses, divergence, lacking_rules
from node.cli.importing.resumption import (
    check_related,
    check_resumable,
    check_same_import,
    first_head,
    unfinished_run,
)
from node.cli.importing.run_record import RunRecord
from node.cli.importing.selection import Selection, select
from node.cli.importing.settings import Copied, despite_archived, set_settings
from node.cli.importing.source import Remote, Settings, branch_in, download, shown
from node.cli.importing.swept import Swept, problem_of
from node.cli.importing.workspace import Workspace, workspace
from node.common.answers.outcomes import Created, Edited
from node.common.answers.repositories import PushLimits, Repository
from node.common.import_source import creation_key, source_digest
from node.common.text.wording import counted
from node.protocol.model.names import CONFLICTS_PREFIX, TEMPORARY_PREFIXES
from node.protocol.model.object_format import ObjectFormat
from node.protocol.model.outpost_refs import RECOVERED_PREFIX, recovered_ref
from node.records.access.unfinished import RemainingWork

# An import uses one push and no marker ref if it has no large files and its download stays within
# this time and size.
QUICK_S = 5.0
QUICK_BYTES = 16 * 1024**2

UNKNOWN_TIPS_MAX = 200
"""At most this many refs are fetched from the cluster into the local copy.
Their history then need not be sent again."""


@dataclass(frozen=True, slots=True)
class Job:
    source: str
    name: str
    update: bool = False
    prune: bool = False
    skip_invalid_refs: bool = False
    missing_files: bool = False
    missing_rules: bool = False
    missing_pulls: bool = False
    with_pulls: bool = False
    """Whether the caller goes on to import the pull requests."""
    rules: SourceRules | None = None
    """The source's protection rules, if the caller has read them."""
    head: str | None = None
    """The default branch, as a full ref name. Defaults to the source's default branch."""
    about: str | None = None
    """``about``, ``public`` and ``archived`` are applied at the end of the import.
    ``None`` leaves a setting unchanged."""
    public: bool | None = None
    """A repository that was complete before this run never becomes public."""
    archived: bool | None = None
    last_issue: int = 0
    """The highest number of an issue at the source, if its API has told."""
    allow_unrelated: bool = False
    """Whether to write to an existing repository even if it does not seem to come from this
    source."""
    git_settings: Settings = ()
    """Settings for git and git-lfs when they read the source."""
    quiet: bool = False
    retry: Callable[[int], bool] = lambda failures: False
    """See ``Remote`` for ``quiet`` and ``retry``."""
    client_url: str = ""
    """The cluster's URL in advice, if clients use another one than this command."""
    confirm: Callable[[str], None] = lambda question: None
    """Asks whether webhooks may get many events, and whether a used name may be taken.
    It raises ``CommandError`` to decline."""
    has_reviewed_events: bool = False
    """Whether the caller has done that already, for several repositories at once."""


@dataclass(frozen=True, slots=True)
class Imported:
    """A repository that has just been imported, with the local copy of its source."""

    report: Report
    source: Remote
    folder: Workspace


class _FilesMissing(CommandError):
    """The source did not send some large files. A rerun has to download only the missing files."""


@linearizable_reads()
def import_repository(url: str, job: Job, reporter: Reporter) -> Report:
    """Raises ``CommandError`` and ``NodeSilent``.
    Diverged refs raise no error; they are reported in ``Report.problem``."""
    with importing(url, job, reporter) as imported:
        return imported.report


@contextmanager
def importing(url: str, job: Job, reporter: Reporter) -> Iterator[Imported]:
    """Like ``import_repository``. The local copy lasts until the block ends."""
    with _opened(job) as (source, folder):
        report = _Import(url, job, source, folder, reporter).run()
        try:
            yield Imported(report, source, folder)
        except KeyboardInterrupt:
            folder.keep = True
            raise


@linearizable_reads()
def pruned_refs(url: str, job: Job, reporter: Reporter) -> list[str]:
    """Describes the refs that ``--prune`` would delete or overwrite.
    Only the local copy of the source changes."""
    with _opened(job) as (source, folder):
        return _Import(url, job, source, folder, reporter).preview()


@contextmanager
def _opened(job: Job) -> Iterator[tuple[Remote, Workspace]]:
    location = os.path.abspath(job.source) if os.path.exists(job.source) else job.source
    with workspace(shown(location), repository_name(job.name).key, lasting=job.update) as folder:
        yield Remote(location, job.git_settings, job.quiet, job.retry), folder


class _Import:
    def __init__(
        self, url: str, job: Job, source: Remote, folder: Workspace, reporter: Reporter
    ) -> None:
        self._url = url
        self._job = job
        self._source = source
        self._folder = folder
        self._reporter = reporter
        self._name = job.name
        self._repository = repository_name(job.name)
        self._path = path_of(self._repository)
        self._check_with = f"gitquorum repo show {job.name}"
        self._local = LocalRepository(folder.copy)
        self._created_version: int | None = None
        """The version at which this run created the repository."""
        self._changes = 0
        """The number of changes that this run has committed to mark the repository as incomplete or
        to upload files."""
        self._limits = PushLimits()
        self._format = ObjectFormat.SHA1
        self._sender: Sender | None = None
        self._last_number = 0
        """The highest number of an issue or a pull request at the source."""
        self._earlier: RemainingWork | None = None
        """What an earlier run has left unfinished."""
        self._record = RunRecord(url, self._repository, source_digest(source.url))

    def run(self) -> Report:
        # If the source is unreachable, keep what was downloaded before.
        was_kept = self._folder.keep
        self._folder.keep = True
        listing = self._source.listing()
        self._last_number = max(self._job.last_issue, last_in(listing))
        # Validate the source's refs before creating the repository.
        selection = select(
            listing, skip_invalid=self._job.skip_invalid_refs, with_pulls=self._job.with_pulls
        )
        candidates = (self._job.head, branch_in(listing))
        head = next((ref for ref in candidates if ref in selection.refs), None)
        if not self._job.has_reviewed_events:
            self._review_events(selection)

        if not (self._job.update and get(self._url, self._path).ok):
            self._create(head, selection.object_format)
        found = get(self._url, self._path).require(self._name, Repository)
        present = found.get("repo_id", self._name)
        if present.lower() != self._repository.key:
            raise CommandError(
                f"{self._name} was renamed to {present}; use that name", Exit.NOT_FOUND
            )
        self._limits = found.get("limits", {})
        self._format = selection.object_format or format_in(found)
        if self._format is not format_in(found) and found.get("object_format_fixed", True):
            formats = (
                f"{self._name} has the object format {format_in(found).value}, "
                f"and the source has {self._format.value}"
            )
            raise CommandError(f"{formats}; import into a new name")
        here = {} if self._created_version is not None else self._existing_refs(selection, head)
        self._folder.keep = was_kept
        with self._cleaning_up(was_empty=not here):
            return self._transfer(selection, head, here)

    def preview(self) -> list[str]:
        self._folder.keep = True
        listing = self._source.listing()
        answer = get(self._url, self._path)
        if answer.status in (404, 410):
            return []
        answer.require(self._name, Repository)
        selection = select(listing, skip_invalid=self._job.skip_invalid_refs)
        here = self._existing_refs(selection, None)
        there = self._download_checked(selection, here)
        selection.withhold(self._source_rules().withheld)
        steps = plan(
            there,
            here,
            prune=True,
            is_imported=selection.accepts,
            is_ancestor=self._is_ancestor,
            barred=self._barred(there, here),
        )
        return steps.losses(here, self._is_ancestor)

    def _barred(self, there: Mapping[str, str], here: Mapping[str, str]) -> set[str]:
        """Returns the refs that would bring back a commit that a sweep has removed."""
        changed = {ref: oid for ref, oid in there.items() if here.get(ref) != oid}
        if self._created_version is not None or not changed:
            return set()
        return Swept(self._url, self._name, self._local).among_refs(changed)

    def _source_rules(self) -> SourceRules:
        return self._job.rules or rules_at(self._source, self._reporter)

    def _review_events(self, selection: Selection) -> None:
        hooks = hooks_of(self._url, self._name)
        expected = expected_events(self._url, self._name, hooks, selection, prune=self._job.prune)
        review_events(expected, self._reporter, self._job.confirm)

    def _create(self, head: str | None, object_format: ObjectFormat | None) -> None:
        body = {"repo_id": str(self._repository), **({"head": head} if head else {})}
        body |= format_field(None if object_format is ObjectFormat.SHA1 else object_format)
        answer = write(
            self._url,
            "POST",
            "/repos",
            body,
            check_with=self._check_with,
            key=creation_key(self._source.url),
            consent=self._job.confirm,
        )
        if answer.status != 409:
            created = settled(answer, f"{self._name} was not created", Created)
            self._created_version = created["version"]
            show_notes(created, self._reporter)

    def _existing_refs(self, selection: Selection, head: str | None) -> dict[str, str]:
        """Returns the refs of a pre-existing repository.
        Raises ``CommandError`` if the import must not modify it."""
        here = refs_of(self._url, self._name)
        stored = self._record.read()
        self._earlier = unfinished_run(self._url, self._repository, here, stored)
        if self._earlier and self._earlier.kind == "restore":
            raise CommandError(
                f"{self._name} is half restored; run gitquorum restore again, "
                "or import into a new name"
            )
        if not self._job.update:
            there = {str(recovered_ref(ref)): oid for ref, oid in selection.refs.items()}
            if self._earlier is None:
                check_resumable(self._url, self._repository, head, there, here)
            self._reporter.progress(f"{self._name} exists: continuing an earlier import")
        return here

    def _is_live(self, here: Mapping[str, str]) -> bool:
        """Whether the repository's content is complete, so that clients may be using it."""
        if self._earlier:
            return self._earlier.phase == "settings"
        return bool(here)

    def _transfer(self, selection: Selection, head: str | None, here: Mapping[str, str]) -> Report:
        job = self._job
        left_out = selection.left_out
        live = self._is_live(here)
        with nullcontext() if live else self._marked_if_slow():
            there = self._download_checked(selection, here)
            if job.public is False and self._created_version is None:
                # The repository must be private before private commits are pushed to it.
                set_settings(self._url, self._name, {"public": False})
            if head is not None and head in there:
                self._local.run("symbolic-ref", "HEAD", head)  # git-lfs reads .lfsconfig from HEAD
            elif there:
                head = None
                left_out.append(
                    "HEAD: it names no imported branch, so the node chooses the default branch"
                )
            barred = self._barred(there, here)
            pointers = pointers_in(self._local, [there[ref] for ref in there if ref not in barred])
            redirects = redirects_in(self._local, there, head)
            absent = absent_from(self._url, self._name, pointers)
            files, reason = self._collect(absent, [each.url for each in redirects])
        if not live and (files or self._local.packed_bytes() > QUICK_BYTES):
            self._mark_incomplete()
        elif not live and job.public:
            # A rerun would otherwise take the repository for complete, and leave it private.
            self._record.write()

        sender = Sender(
            self._url,
            self._name,
            self._folder.copy,
            self._reporter,
            purpose="import",
            live=live,
            before_marking=self._record.write,
        )
        self._sender = sender
        source_rules = self._source_rules()
        selection.withhold(source_rules.withheld)
        steps = plan(
            there,
            sender.refs,
            prune=job.prune,
            is_imported=selection.accepts,
            is_ancestor=self._is_ancestor,
            barred=barred,
        )
        if job.prune:
            announce_losses(steps.losses(sender.refs, self._is_ancestor), self._reporter)
        # The files are checked after the push. A node would also refuse a malformed pointer.
        sender.missing_files = True
        translation = translate(source_rules, there, head)
        owners = owner_differences(self._local, source_rules, translation, there, head)
        baseline = Baseline(self._url, self._repository)
        settings, rules = self._copiers(translation, baseline)
        present_head = get(self._url, self._path).body_as(Repository).get("head", head)
        moves_head = head not in (None, present_head) and self._may_move_head(
            settings, present_head, live=live
        )

        may_be_archived = "archived" in settings.values and self._created_version is None
        writes_archived = may_be_archived and (steps or files or moves_head)
        touched = steps.touched(present_head, head if moves_head else None) if live else None
        with despite_archived(self._url, self._name) if writes_archived else nullcontext():
            upload_all(self._url, self._name, files, self._reporter, self._count_upload)
            with rules.exempting(touched):
                problem = self._write(sender, steps, head, moves_head=moves_head)
        if moves_head and live and not problem:
            settings.remember("head", head)
        shutil.rmtree(self._folder.large_files, ignore_errors=True)

        here = {
            ref: oid
            for ref, oid in refs_of(self._url, self._name).items()
            if not ref.startswith(TEMPORARY_PREFIXES)
        }
        differing = sorted(ref for ref, oid in there.items() if here.get(ref) != oid)
        missing = [str(each) for each in absent_from(self._url, self._name, pointers)]
        left_out += (f"large file {line}: {reason}" for line in missing)
        if missing and not job.missing_files:
            problem = (
                f"{self._name} lacks {counted(len(missing), 'large file')}; run the command again"
            )

        warnings = warnings_about(redirects, clone_url(job.client_url or self._url, self._name))
        if there:  # any write would fix the object format of an empty repository
            warnings += self._write_last_number()
        self._write_settings(settings, is_first=not live or self._earlier is not None)
        merging = copy_merging(
            self._url, self._repository, translation.merging, baseline, overwrites=job.prune
        )
        self._record.remove()

        missing_rules, weakened = rules.compare(head)
        missing_rules += [*merging.missing, *owners.required]
        warnings += merging.warnings
        warnings += [*settings.warnings, *source_rules.warnings, *weakened, *owners.optional]
        diverged = [ref for ref in differing if ref not in barred]
        problems = [divergence(self._name, diverged) if diverged else problem]
        if barred:
            problems.append(problem_of(self._name, barred))
        if job.missing_rules:
            left_out += missing_rules
        elif missing_rules:
            problems.append(lacking_rules(self._name, missing_rules))
        return Report(
            repo_id=str(self._repository),
            source=shown(job.source),
            head=head,
            created=not (live and job.update),
            refs=there,
            written=len(steps.writes),
            deleted=len(steps.in_the_way) + len(steps.deletions),
            differing=differing,
            only_here=sorted(here.keys() - there.keys()),
            large_files=len(pointers),
            uploaded=len(files),
            missing_files=missing,
            rules_written=rules.written,
            missing_rules=missing_rules,
            left_out=left_out,
            warnings=warnings,
            problem="\n".join(filter(None, problems)),
        )

    def _write_last_number(self) -> list[str]:
        """Returns the warnings."""
        if not self._last_number:
            return []
        return continue_above(self._url, self._repository, self._last_number)

    def _copiers(self, rules: Translation, baseline: Baseline) -> tuple[Copied, RuleCopier]:
        """Decides which of the source's settings replace the repository's."""
        settings = Copied(baseline, overwrites=self._job.prune)
        settings.add_about(self._job.about)
        settings.add("archived", self._job.archived, initial=False)
        return settings, RuleCopier(self._url, self._repository, rules, baseline)

    def _write_settings(self, settings: Copied, *, is_first: bool) -> None:
        public = None if self._job.public and not is_first else self._job.public
        set_settings(self._url, self._name, {**settings.patch(), "public": public})

    def _may_move_head(self, settings: Copied, present: str | None, *, live: bool) -> bool:
        """An update keeps a default branch that was chosen here."""
        if not live:
            return True
        initial = first_head(self._url, self._repository) or present
        return settings.follows("head", present, initial)

    @contextmanager
    def _marked_if_slow(self) -> Iterator[None]:
        timer = threading.Timer(QUICK_S, self._mark_incomplete)
        timer.start()
        try:
            yield
        finally:
            timer.cancel()
            timer.join()

    def _mark_incomplete(self) -> None:
        """Marks the repository as incomplete.
        If the marker is refused, the repository stays empty until refs arrive."""
        empty = LocalRepository(self._folder.path / "mark.git")
        with suppress(CommandError, NodeSilent):
            empty.create(self._format)
            # A line from this thread would garble git's progress line.
            sender = Sender(
                self._url,
                self._name,
                empty.path,
                Silent(),
                purpose="import",
                before_marking=self._record.write,
            )
            sender.mark_incomplete()
            self._changes += sender.changes
        shutil.rmtree(empty.path, ignore_errors=True)

    def _download_checked(self, selection: Selection, here: Mapping[str, str]) -> dict[str, str]:
        """Like ``_download``, but raises ``CommandError`` if the source seems to be the wrong
        one."""
        job = self._job
        live = self._is_live(here)
        earlier = self._earlier
        is_foreign = earlier is not None and earlier.source != source_digest(self._source.url)
        # Objects from the cluster would make another source seem to have the imported refs.
        there = self._download(selection, here if live and not is_foreign else {})
        if job.prune and live and not there:
            raise CommandError(
                "the source has no refs, so --prune would delete everything; check the source"
            )
        if live and job.update and not job.allow_unrelated:
            check_related(self._url, self._repository, self._source.url, self._local, there, here)
        if earlier and not job.allow_unrelated:
            check_same_import(earlier, self._repository, self._source.url, self._local, here)
        return there

    def _download(self, selection: Selection, here: Mapping[str, str]) -> dict[str, str]:
        """Downloads the source, and returns its refs under the names that the cluster will use. If
        the cluster already has some history, that part is fetched from the cluster, which is
        usually closer. A failure there only causes more traffic."""
        headers = [
            (f"http.{self._url}.extraHeader", f"{name}: {value}")
            for name, value in authorization(self._url).items()
        ]
        cluster = Remote(
            clone_url(self._url, self._name),
            [*headers, *trust.git_settings(self._url), *proxy.git_settings(self._url)],
            quiet=True,
        )
        if here and not self._folder.copy.exists():
            self._reporter.progress(f"reading {self._name}, to find out what is new")
            with suppress(CommandError):
                cluster.clone(self._folder.copy)
        self._reporter.progress(f"reading {shown(self._job.source)}")
        refs = download(self._source, self._folder.copy, selection)
        if any(ref.startswith(CONFLICTS_PREFIX) for ref in refs):
            self._reporter.progress(
                f"the refs below {CONFLICTS_PREFIX} are stored below {RECOVERED_PREFIX}"
            )
        known = self._local.present(here.values())
        unknown = [ref for ref, oid in here.items() if oid not in known and ref in refs]
        if unknown:
            with suppress(CommandError):
                cluster.fetch(self._folder.copy, unknown[:UNKNOWN_TIPS_MAX])
        return {recovered_ref(ref): oid for ref, oid in refs.items()}

    def _is_ancestor(self, old: str, new: str) -> bool:
        return self._local.succeeds("merge-base", "--is-ancestor", old, new)

    def _collect(
        self, wanted: Sequence[Pointer], servers: list[str]
    ) -> tuple[dict[str, Path], str]:
        """Returns the large files that can be uploaded, and the reason why the remaining files are
        unavailable."""
        if wanted:
            self._reporter.progress(f"reading {counted(len(wanted), 'large file')}")
        files, reason = collect(self._source, self._folder, wanted, servers)
        for sha256, path in files.items():
            size = path.stat().st_size
            limit = self._limits.get("lfs_file_bytes_max", size)
            if size > limit:
                raise CommandError(
                    f"large file {sha256} has {size:,} bytes, and the limit is {limit:,}; "
                    "raise lfs_file_bytes_max on the nodes"
                )
        lacking = [str(each) for each in wanted if each.sha256 not in files]
        if lacking:
            try:
                self._source.listing()
            except CommandError as error:
                raise _FilesMissing(
                    f"the source stopped answering before it had sent all large files: {error}"
                ) from error
            if not self._job.missing_files:
                what = f"{counted(len(lacking), 'large file')} cannot be read: {reason}"
                raise _FilesMissing(
                    f"{what}; to continue without those files, "
                    f"add --missing-files:{some_of(lacking)}"
                )
        return files, reason

    def _count_upload(self, version: int) -> None:
        if self._created_version is None:
            return
        # If the version rose by more than one, another client has written too.
        if version == self._created_version + self._changes + 1:
            self._changes += 1

    def _write(self, sender: Sender, steps: Plan, head: str | None, *, moves_head: bool) -> str:
        """Writes the refs. Returns an error message if the default branch could not be changed, or
        else an empty string."""
        problem = ""
        sender.delete(steps.in_the_way)
        sender.write(steps.writes, head)
        if moves_head and head in sender.refs:
            answer = write(
                self._url, "PATCH", self._path, {"head": head}, check_with=self._check_with
            )
            try:
                settled(
                    answer, f"the default branch of {self._name} was not changed to {head}", Edited
                )
                self._reporter.progress(
                    f"the default branch of {self._name} is now {head}, as in the source"
                )
            except CommandError as error:
                problem = str(error)
        sender.delete(steps.deletions)
        sender.finish()
        return problem

    @contextmanager
    def _cleaning_up(self, *, was_empty: bool) -> Iterator[None]:
        """After a failure, keeps any data that is useful for a rerun, and tells the user what
        remains."""
        try:
            yield
        except (CommandError, NodeSilent, OSError) as error:
            code = error.code if isinstance(error, CommandError) else Exit.FAILED
            code = Exit.UNAVAILABLE if isinstance(error, NodeSilent) else code
            if code is Exit.UNKNOWN:
                self._folder.keep = True
                raise
            if isinstance(error, LocalGitFailed):
                self._folder.keep = False  # discard the local copy, which may be damaged
            elif code is Exit.UNAVAILABLE or isinstance(error, _FilesMissing):
                self._folder.keep = True
            removed = self._remove(interrupted=code is Exit.UNAVAILABLE)
            if was_empty and not removed and code is not Exit.UNAVAILABLE:
                self._unmark()
            left = f"{self._name} was left as it is, see: {self._check_with}"
            left = "run the command again to continue" if code is Exit.UNAVAILABLE else left
            what = "updated" if self._job.update and self._created_version is None else "imported"
            message = str(error)
            if not removed:
                separator = "\n" if "\n" in message else "; "
                message += separator + left
            raise CommandError(f"{self._name} was not {what}: {message}", code) from error
        except KeyboardInterrupt:
            self._folder.keep = True
            self._remove(interrupted=True)
            raise
        finally:
            if self._folder.keep and not self._job.update and self._folder.copy.exists():
                self._reporter.warning(
                    f"the download stays in {self._folder.path} for the next run"
                )

    def _unmark(self) -> None:
        """Clears the incomplete marker after a refused import.
        It stays if any of the source's refs have been written."""
        with suppress(CommandError, NodeSilent):
            sender = Sender(self._url, self._name, self._folder.copy, Silent(), purpose="import")
            if self._sender is None or all(
                ref.startswith(TEMPORARY_PREFIXES) for ref in sender.refs
            ):
                sender.finish()
                if self._record.is_written:
                    self._record.remove()

    def _remove(self, *, interrupted: bool) -> bool:
        """Deletes a repository that this run created.
        Keeps it if another client has written to it, or a rerun can resume."""
        written = self._changes + (self._sender.changes if self._sender else 0)
        if self._created_version is None or (interrupted and written):
            return False
        try:
            found = get(self._url, self._path)
            repository = found.body_as(Repository)
            if not found.ok or repository.get("version") != self._created_version + written:
                return False
            return request(self._url, "DELETE", f"{self._path}?permanent=true").ok
        except NodeSilent, CommandError:
            return False
