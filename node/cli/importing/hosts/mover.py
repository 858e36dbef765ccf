"""Imports one listed repository with its settings, and later compares it with its source.

A repository becomes public only if the user asks for that, and an anonymous client can clone its
source. That alone is not enough, because a firewall may be all that protects the source. A repeated
import never makes an existing repository public, because the repository may contain commits that
the source lacks, or an admin may have made it private. No import makes a repository internal,
because other people have accounts here than at the source.
"""

import threading
from contextlib import AbstractContextManager, suppress
from dataclasses import dataclass, field, replace
from functools import partial

from node.cli.client.errors import CommandError
from node.cli.client.progress import Reporter
from node.cli.client.repositories import path_of, repository_name
from node.cli.client.rest import get, refuse
from node.cli.client.sending.pieces import refs_of
from node.cli.importing.events import Events, expected_events, hooks_of
from node.cli.importing.hosts import autolinks, states, topics
from node.cli.importing.hosts.api import AFTER_ERROR, SourceApi
from node.cli.importing.hosts.listing import Host
from node.cli.importing.hosts.numbers import last_issue
from node.cli.importing.hosts.plan import Move, tally
from node.cli.importing.hosts.releases.copier import Copier
from node.cli.importing.people.directory import NOBODY, Directory
from node.cli.importing.protection.reading import rules_on
from node.cli.importing.protection.source_rules import SourceRules
from node.cli.importing.pulls.copier import SOURCES, PullCopier
from node.cli.importing.repository import Imported, Job, importing, pruned_refs
from node.cli.importing.selection import Selection, select
from node.cli.importing.settings import visibility_of
from node.cli.importing.source import Remote
from node.common.answers.repositories import Repository
from node.common.text.wording import counted
from node.protocol.model.outpost_refs import recovered_ref

SHOWN_MAX = 3
GIT_TRIES = 3


@dataclass(slots=True)
class Mover:
    """The methods run in several threads at once. Each thread works on a different ``Move``."""

    url: str
    wanted: Job
    host: Host
    api: SourceApi
    reporter: Reporter
    stopping: threading.Event
    with_settings: bool
    directory: Directory = NOBODY
    saw_drafts: bool = False
    """Whether the source has shown the token any draft release."""
    _copiers: dict[str, Copier] = field(default_factory=dict)
    _pull_copiers: dict[str, PullCopier] = field(default_factory=dict)

    def run(self, move: Move) -> None:
        if move.wiki_of and move.wiki_of.result == "refused":
            move.refuse(f"the name of {move.wiki_of.name} was refused")
            return
        found = get(self.url, path_of(repository_name(move.name)))
        if not found.ok and found.status not in (404, 410):
            raise refuse(found, "nothing was imported")
        present = found.body_as(Repository)["repo_id"] if found.ok else move.name
        if present.lower() != move.name.lower():
            move.fail(
                f"it is a former name of {present}; add {move.exclusion} if that is another "
                "repository, or else restore the name until the last update: "
                f"gitquorum repo rename {present} {move.name}",
                "refused",
            )
            return

        rules = SourceRules()
        if not move.wiki_of:
            rules = rules_on(self.api, self.host, move.hosted, self.directory)
        job = replace(self._job_for(move), public=None, rules=rules)
        reporter = _Named(self.reporter, move.name, self.stopping)
        copier = Copier(self.url, self.host, self.api, move, job, reporter)
        releases = copier.read()
        self.saw_drafts |= any(each.text.draft for each in releases.all)
        was = visibility_of(self.url, move.name) if self.with_settings and found.ok else "private"
        if self.with_settings:
            public = self._visibility(
                move, exists=found.ok, was=was, restricted=releases.restricted
            )
            job = replace(
                job,
                about=" ".join((move.hosted.description or "").split()) or None,
                public=public,
                archived=move.hosted.archived,
            )

        has_pulls = not move.wiki_of and move.hosted.has_pull_requests is not False
        with_pulls = has_pulls and self.host.product in SOURCES
        job = replace(job, last_issue=last_issue(self.api, self.host, move), with_pulls=with_pulls)
        with importing(self.url, job, reporter) as imported:
            report = imported.report
            move.report = report
            if report.has_changed or not found.ok:
                move.result = "imported" if report.created else "updated"
            else:
                move.result = "unchanged"
            self._copy_pulls(move, job, imported, reporter)

        move.notes += [*(f"left out: {line}" for line in report.left_out), *report.warnings]
        if was != "private" and job.public is False:
            move.notes.append("it is now private, because its source requires a sign-in")
        if self.with_settings and releases.restricted and move.hosted.visibility != "private":
            move.notes.append(
                "it is private, because the source shows its releases or their "
                "files only to members"
            )
        elif self.with_settings and move.hosted.is_internal:
            if was != "internal":
                move.notes.append(
                    "to make it internal like its source: "
                    f"gitquorum repo edit {move.name} --internal"
                )
        elif self.with_settings and job.public is not False:
            self._note_visibility(move)
        if report.problem:
            move.fail(report.problem, "differs")
        if not report.refs:
            states.explain_empty(move)

        if move.wiki_of is None:
            wrote_topics = False
            if self.with_settings:
                wrote_topics = topics.copy(
                    self.url, self.host, self.api, move, reporter, prune=job.prune
                )
            if self.with_settings and report.created:
                autolinks.copy(self.url, self.host, self.api, move)
            wrote_releases = copier.copy(releases, may_be_archived=self.with_settings)
            if (wrote_releases or wrote_topics) and move.result == "unchanged":
                move.result = "updated"
            self._copiers[move.name] = copier

    def _copy_pulls(self, move: Move, job: Job, imported: Imported, reporter: Reporter) -> None:
        if not (job.with_pulls and imported.report.refs):
            return
        copier = PullCopier(self.url, self.host, self.api, move, job, self.directory, reporter)
        if copier.copy(imported) and move.result == "unchanged":
            move.result = "updated"
        self._pull_copiers[move.name] = copier

    def _note_visibility(self, move: Move) -> None:
        now = visibility_of(self.url, move.name)
        if now != "public":
            move.notes.append(
                f"it is {now} here; to make it public like its source: "
                f"gitquorum repo edit {move.name} --public"
            )

    def events(self, move: Move) -> list[Events]:
        """Returns the many events that webhooks would get. It lists the source only if a hook
        covers the repository."""
        hooks = hooks_of(self.url, move.name)
        if not hooks:
            return []
        return expected_events(
            self.url, move.name, hooks, self._selection(move), prune=self.wanted.prune
        )

    def losses(self, move: Move) -> list[str]:
        """Describes what ``--prune`` would delete or overwrite, and writes nothing."""
        if get(self.url, path_of(repository_name(move.name))).status in (404, 410):
            return []
        job = self._job_for(move)
        reporter = _Named(self.reporter, move.name, self.stopping)
        found = pruned_refs(self.url, job, reporter)
        if move.wiki_of:
            return found
        if self.with_settings:
            found += topics.losses(self.url, self.host, self.api, move)
        return found + Copier(self.url, self.host, self.api, move, job, reporter).losses()

    def _job_for(self, move: Move) -> Job:
        return replace(
            self.wanted, source=move.source, name=move.name, retry=partial(self._retry, move)
        )

    def _selection(self, move: Move) -> Selection:
        job = self._job_for(move)
        source = Remote(job.source, job.git_settings, job.quiet, job.retry)
        return select(source.listing(), skip_invalid=job.skip_invalid_refs)

    def _retry(self, move: Move, failures: int) -> bool:
        """Git does not tell why it has failed.
        It is tried again if the source now accepts the first request of a clone."""
        with suppress(CommandError):
            if (
                failures < GIT_TRIES
                and self.api.begin_clone(move.source, self.host.git_user).is_advertisement
            ):
                self.api.pause(
                    f"git could not read {move.source}", AFTER_ERROR.after_failures(failures)
                )
                return True
        return False

    def _visibility(self, move: Move, *, exists: bool, was: str, restricted: bool) -> bool | None:
        """Returns whether the repository must be public, or ``None`` to leave its visibility as it
        is."""
        if (
            move.hosted.may_be_public
            and not restricted
            and self.api.allows_anonymous_clone(move.source)
        ):
            parent = move.wiki_of
            is_hidden = (
                parent and parent.report and visibility_of(self.url, parent.name) != "public"
            )
            is_update = exists and self.wanted.update
            return True if self.wanted.public and not (is_hidden or is_update) else None
        if was == "internal" and move.hosted.is_internal and not restricted:
            return None
        if was != "private" and not self.wanted.update:
            raise CommandError(
                f"the existing repository is {was}, but its source is private; "
                "use --update to make it private"
            )
        return False

    def compare(self, move: Move) -> None:
        """Compares refs, topics, releases and pull requests again.
        The large files were already checked during the import."""
        assert move.report is not None
        selected = self._selection(move)
        there = {str(recovered_ref(ref)): oid for ref, oid in selected.refs.items()}
        here = refs_of(self.url, move.name)
        differing = sorted(ref for ref, oid in there.items() if here.get(ref) != oid)
        only_here = sorted(here.keys() - there.keys())
        files = move.report.large_files
        missing = move.report.missing_files
        move.comparison = {
            "refs": tally(len(there), differing, only_here),
            "large_files": {"source": files, "equal": files - len(missing), "missing": missing},
        }
        if only_here:
            move.notes.append(f"the source lacks {_some(only_here)}")
        if differing and not move.problem:
            move.fail(
                f"{_some(differing)} changed during the import; run the command with --update",
                "differs",
            )
        copier = self._copiers.pop(move.name, None)
        if copier:
            if self.with_settings:
                move.comparison["topics"] = topics.compare(self.url, self.host, self.api, move)
            move.comparison |= copier.compare()
        if pull_copier := self._pull_copiers.pop(move.name, None):
            move.comparison |= pull_copier.compare()


def _some(refs: list[str]) -> str:
    names = ", ".join(refs[:SHOWN_MAX])
    if len(refs) > SHOWN_MAX:
        names += ", …"
    return f"{counted(len(refs), 'ref')} ({names})"


class _Named:
    """Prefixes each output line with the repository's name.
    After Ctrl-C, ``progress`` raises an error to stop the import."""

    def __init__(self, reporter: Reporter, name: str, stopping: threading.Event) -> None:
        self._reporter = reporter
        self._prefix = f"{name}: "
        self._stopping = stopping

    def progress(self, line: str) -> None:
        if self._stopping.is_set():
            raise KeyboardInterrupt
        self._reporter.progress(self._prefix + line.removeprefix(self._prefix))

    def warning(self, line: str) -> None:
        self._reporter.warning(self._prefix + line.removeprefix(self._prefix))

    def waiting(self, line: str) -> AbstractContextManager[None]:
        return self._reporter.waiting(self._prefix + line)
