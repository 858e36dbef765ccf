"""Imports all repositories of one owner, several at a time.

1. The source's API lists the repositories (``listing.py``). Each gets a name (``plan.py``), and its
   state decides whether it can be imported and has a wiki (``states.py``).
2. After one question about webhook events (``events.py``), each repository is imported with its
   settings and releases (``mover.py``), and then each wiki. A failure does not stop the others.
3. Both sides are read again and compared, because the source may have changed during a long run.
   That includes the list.
4. What stays behind is counted (``left_behind.py``), and earlier imports that the list lacks are
   explained (``unlisted.py``).

If people come along, their steps enclose the second one (``people/transfer.py``).

Nothing about a run is stored. The next run inspects the cluster to find out what remains to be
done.
"""

import os
import threading
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor, as_completed
from dataclasses import dataclass, field, replace
from functools import cache, partial
from pathlib import Path
from urllib.parse import urlsplit

from node.cli.client.errors import CommandError, Exit
from node.cli.client.progress import Reporter
from node.cli.client.rest import NodeSilent, get, linearizable_reads
from node.cli.client.store import clean_token
from node.cli.importing.events import Events, review_events
from node.cli.importing.hosts import left_behind, states, unlisted
from node.cli.importing.hosts.api import TOKEN_VARIABLE, SourceApi
from node.cli.importing.hosts.hosted import HostedRepository
from node.cli.importing.hosts.listing import Host, find, hosts_for
from node.cli.importing.hosts.mover import Mover
from node.cli.importing.hosts.outcome import OwnerOutcome, Preview
from node.cli.importing.hosts.plan import Move, Naming, check_names
from node.cli.importing.people import sources
from node.cli.importing.people.marks import Records
from node.cli.importing.people.outcome import PeopleOutcome
from node.cli.importing.people.proposals import Target
from node.cli.importing.people.repositories import fail_namesakes
from node.cli.importing.people.transfer import Transfer
from node.cli.importing.repository import Job
from node.common.answers.access import WhoAmI
from node.common.text.wording import counted
from node.protocol.model.names import BadRepositoryName, RepositoryName
from node.records.catalog.wiki_edits import WIKI_SUFFIX

_TOKEN = f"""$(printf %s "${TOKEN_VARIABLE}" | LC_ALL=C tr -cd '!-~')"""
"""A shell expression for the token.
Like ``clean_token``, it strips any byte order mark or whitespace added by an editor."""


@linearizable_reads()
def import_all(
    url: str,
    wanted: Job,
    reporter: Reporter,
    *,
    jobs: int,
    exclude: Sequence[str] = (),
    people: Path | None = None,
) -> OwnerOutcome:
    """``wanted.source`` is the owner's URL. ``wanted.name`` is the target owner, and defaults to
    the source owner. ``wanted.public`` allows new repositories to be public like their sources.
    ``people`` is the file for the plan of the people who come along."""
    run = _planned(url, replace(wanted, has_reviewed_events=True), reporter, jobs, exclude)
    with reporter.waiting("looking for webhooks …"):
        expected = run.events()
    transfer = run.people(people) if people else None
    if transfer:
        transfer.review(reporter, wanted.confirm)
    review_events(expected, reporter, wanted.confirm)
    run.admit(transfer)
    run.copy()
    if transfer:
        with reporter.waiting("giving roles, keys and tokens …"):
            transfer.grant([move for move in run.moves if move.report])
    problem = ""
    moves = run.moves
    with reporter.waiting("comparing both sides …"):
        run.compare()
        try:
            run.list_again()
            run.explain_unlisted(restricts=wanted.update and run.mover.with_settings)
        except (CommandError, NodeSilent) as error:
            problem = f"the lists of repositories cannot be compared: {error}"
    for pattern in exclude:
        if not any(run.naming.matches(pattern, move.hosted.path) for move in moves):
            reporter.warning(f"--exclude {pattern} matches no repository")

    moves.sort(key=lambda move: move.hosted.path)
    return OwnerOutcome(
        host=run.naming.host,
        owner=run.naming.owner,
        moves=moves,
        saw_drafts=run.mover.saw_drafts,
        problem=problem,
        people=transfer.outcome if transfer else None,
    )


@linearizable_reads()
def preview_all(
    url: str, wanted: Job, reporter: Reporter, *, jobs: int, exclude: Sequence[str] = ()
) -> Preview:
    """Finds what ``import_all`` would delete or overwrite. It writes nothing to the cluster."""
    return _planned(url, wanted, reporter, jobs, exclude).preview()


@linearizable_reads()
def plan_people(
    url: str, wanted: Job, reporter: Reporter, *, jobs: int, exclude: Sequence[str], people: Path
) -> PeopleOutcome:
    """Writes or completes the plan in the file ``people``. It writes nothing to the cluster."""
    transfer = _planned(url, wanted, reporter, jobs, exclude).people(people)
    transfer.draft(may_start_over=True)
    return transfer.outcome


def _planned(url: str, wanted: Job, reporter: Reporter, jobs: int, exclude: Sequence[str]) -> _Run:
    hosts = hosts_for(wanted.source)
    stopping = threading.Event()
    if wanted.name:
        _check_owner(wanted.name)
    caller = get(url, "/whoami").require("nothing was imported", WhoAmI)

    token = clean_token(os.environ.get(TOKEN_VARIABLE, ""), TOKEN_VARIABLE)
    api = SourceApi(token, reporter, stopping)
    if not api.token:
        reporter.warning(f"{TOKEN_VARIABLE} is not set, so private repositories are not listed")
    host, repositories = find(api, hosts, reporter)
    if not repositories:
        problem = f"{host.product} lists no repositories of {host.owner}"
        raise CommandError(
            f"{problem}; private repositories require a token in {TOKEN_VARIABLE}", Exit.NOT_FOUND
        )
    owner = _check_owner(wanted.name or host.owner.rpartition("/")[2])
    is_open = caller.get("access") == "open"
    if is_open:
        reporter.warning(
            "the cluster has no access control: anyone can read these repositories, "
            "and their settings are left out"
        )
    reporter.progress(
        f"{host.product} lists {counted(len(repositories), 'repository', 'repositories')} "
        f"of {host.owner}"
    )

    wanted = replace(wanted, git_settings=git_settings(host) if api.token else (), quiet=True)
    naming = Naming(host, owner, exclude)
    mover = Mover(url, wanted, host, api, reporter, stopping, with_settings=not is_open)
    run = _Run(url, caller, naming, api, mover, reporter, jobs)
    with reporter.waiting("looking for wikis …"):
        run.plan(repositories)
    return run


@dataclass(slots=True)
class _Run:
    url: str
    caller: WhoAmI
    naming: Naming
    api: SourceApi
    mover: Mover
    reporter: Reporter
    jobs: int
    moves: list[Move] = field(default_factory=list)

    def plan(self, repositories: Sequence[HostedRepository]) -> None:
        self.moves += map(self.naming.move, repositories)
        for move in self.moves:
            states.judge(move)
        self.moves += self._new_wikis()
        check_names(self.moves)

    def preview(self) -> Preview:
        losses: dict[str, list[str]] = {}

        def examine(move: Move) -> None:
            losses[move.name] = self.mover.losses(move)

        self._each(examine, [move for move in self.moves if move.result == "waiting"])
        problems = [f"{move.name}: {move.problem}" for move in self.moves if move.code]
        return Preview(losses, problems)

    def events(self) -> list[Events]:
        """A repository whose events cannot be counted fails, so that it sends none unannounced."""
        found = list[Events]()
        waiting = [move for move in self.moves if move.result == "waiting"]
        self._each(lambda move: found.extend(self.mover.events(move)), waiting)
        return found

    def people(self, plan: Path) -> Transfer:
        """Reads the roles in those repositories that are about to be imported."""
        host = self.naming.host
        wanted = self.mover.wanted
        sources.check_ready(self.url, self.caller, host, self.api)
        owner = self.naming.owner.lower()
        waiting = [move for move in self.moves if move.result == "waiting"]
        unread = [move for move in self.moves if move.result not in ("waiting", "skipped")]
        with self.reporter.waiting("reading people and teams …"):
            records = Records.read(self.url, host, entries=False)
            fail_namesakes(self.url, waiting, records, owner)
            roster = sources.roster_at(self.api, host, self.moves, records)
        target = Target(
            owner=owner,
            is_chosen=bool(wanted.name),
            read={move.hosted.path: move.name.lower() for move in waiting if not move.code},
            unread={move.name.lower() + suffix for move in unread for suffix in ("", WIKI_SUFFIX)},
            caller=self.caller["account"],
            repositories=cache(partial(sources.repositories_by_owner, self.url)),
        )
        return Transfer(self.url, host, roster, target, plan, is_update=wanted.update)

    def admit(self, transfer: Transfer | None) -> None:
        """Tells the imports which accounts and groups stand for the source's people."""
        if transfer is None:
            owner = self.naming.owner.lower()
            self.mover.directory = sources.remembered(
                self.url, self.caller, self.naming.host, owner
            )
            return
        with self.reporter.waiting("adding accounts and groups …"):
            self.mover.directory = transfer.admit()

    def copy(self) -> None:
        """Wikis come last, because a new wiki is no more visible than its repository."""
        waiting = [move for move in self.moves if move.result == "waiting"]
        repositories = [move for move in waiting if not move.wiki_of]
        wikis = [move for move in waiting if move.wiki_of]
        count = 0
        for group in (repositories, wikis):
            for move in self._in_parallel(self.mover.run, group):
                count += 1
                self.reporter.progress(f"[{count}/{len(waiting)}] {move.name}: {move.result}")

    def compare(self) -> None:
        self._each(self.mover.compare, [move for move in self.moves if move.report])
        self._each(partial(left_behind.count, self.api, self.naming.host), self._present())

    def list_again(self) -> None:
        """Adds what the first list lacked.
        It is new or renamed, or a deletion has shifted the pages while they were read."""
        now = {each.path: each for each in find(self.api, [self.naming.host], self.reporter)[1]}
        for move in self.moves:
            if move.wiki_of is None:
                states.compare(move, now.pop(move.hosted.path, None))
        for move in [*map(self.naming.move, now.values()), *self._new_wikis()]:
            states.judge(move)
            if move.result == "waiting":
                move.fail("it appeared during the import; run the command with --update", "differs")
            self.moves.append(move)

    def explain_unlisted(self, *, restricts: bool) -> None:
        if restricts:
            skipped = [move for move in self.moves if move.result == "skipped"]
            self._each(partial(unlisted.restrict_skipped, self.url, self.api), skipped)
        found = unlisted.find(self.url, self.naming, self.moves)
        self._each(
            partial(unlisted.explain, self.url, self.naming.host, self.api, restricts=restricts),
            found,
        )
        self.moves += found

    def _new_wikis(self) -> list[Move]:
        found = list[Move]()
        known = {move.wiki_of.hosted.path for move in self.moves if move.wiki_of}
        without = [move for move in self._present() if move.hosted.path not in known]
        self._each(lambda move: found.extend(states.wiki_of(move, self.naming, self.api)), without)
        return found

    def _present(self) -> list[Move]:
        return [
            move
            for move in self.moves
            if not (move.wiki_of or move.result == "excluded" or move.hosted.is_being_deleted)
        ]

    def _each(self, step: Callable[[Move], None], moves: list[Move]) -> None:
        list(self._in_parallel(step, moves))

    def _in_parallel(self, step: Callable[[Move], None], moves: list[Move]) -> Iterator[Move]:
        """Runs the step for all moves in parallel, and yields each move as it finishes.
        After Ctrl-C, no new step is started."""

        def attempt(move: Move) -> Move:
            try:
                step(move)
            except (CommandError, NodeSilent, OSError) as error:
                code = error.code if isinstance(error, CommandError) else Exit.FAILED
                move.fail(str(error), code=code)
            return move

        with ThreadPoolExecutor(self.jobs) as pool:
            try:
                futures = [pool.submit(attempt, move) for move in moves]
                for future in as_completed(futures):
                    yield future.result()
            except BaseException:
                self.mover.stopping.set()
                pool.shutdown(cancel_futures=True)
                raise


def _check_owner(owner: str) -> str:
    try:
        return RepositoryName.new(f"{owner}/name").owner
    except BadRepositoryName as error:
        reason = "it contains a slash" if "/" in owner else str(error)
        advice = "give the owner as the second argument: gitquorum repo import --all URL OWNER"
        raise CommandError(
            f"{owner!r} cannot be an owner here: {reason}; {advice}", Exit.USAGE
        ) from error


def git_settings(host: Host) -> list[tuple[str, str]]:
    """Gives the source's token to git and git-lfs, through a credential helper that reads it from
    the environment.

    The helper applies only to the source's origin. The token therefore appears on no command line
    and in no file, and neither a redirect nor a committed ``.lfsconfig`` can send it to another
    host.
    The first, empty entry disables the user's own credential helpers, so that they cannot store the
    token."""
    parts = urlsplit(host.web)
    user = host.git_user
    name = f"credential.{parts.scheme}://{parts.netloc}.helper"
    helper = (
        f'!f() {{ test "$1" != get || printf "username={user}\\npassword=%s\\n" "{_TOKEN}"; }}; f'
    )
    return [(name, ""), (name, helper)]
