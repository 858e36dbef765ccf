"""Imports all repositories of one owner, several at a time.

1. The source's API lists the repositories (``listing.py``), and each gets a name (``plan.py``).
2. Each repository is imported with its settings (``mover.py``). A failure does not stop the other imports.
3. Both sides are read again and compared, because the source may have changed during a long run.

Nothing about a run is stored. The next run inspects the cluster to find out what remains to be done.
"""

import os
import threading
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor, as_completed
from dataclasses import replace
from typing import Any
from urllib.parse import urlsplit

from rich.console import Group

from node.command.client import NodeSilent, get
from node.command.credential_store import clean_token
from node.command.output import CommandError, Exit, Output, table
from node.command.repo.importing.hosts.api import TOKEN_VARIABLE, SourceApi
from node.command.repo.importing.hosts.listing import GITHUB, Host, find, hosts_for
from node.command.repo.importing.hosts.mover import Mover
from node.command.repo.importing.hosts.plan import Move, plan
from node.command.repo.importing.repository import Job
from node.command.repo.repositories import counted
from node.protocol.model.names import BadRepositoryName, RepositoryName

_TOKEN = f"""$(printf %s "${TOKEN_VARIABLE}" | LC_ALL=C tr -cd '!-~')"""
"""A shell expression for the token. Like ``clean_token``, it strips any byte order mark or whitespace added by an editor."""


def import_all(url: str, wanted: Job, output: Output, *, jobs: int) -> dict[str, Any]:
    """``wanted.source`` is the owner's URL. ``wanted.name`` is the target owner, and defaults to the source owner."""
    hosts, stopping = hosts_for(wanted.source), threading.Event()
    if wanted.name:
        _check_owner(wanted.name)
    caller = get(url, "/whoami").require("nothing was imported")
    api = SourceApi(clean_token(os.environ.get(TOKEN_VARIABLE, ""), TOKEN_VARIABLE), output, stopping)
    if not api.token:
        output.warning(f"{TOKEN_VARIABLE} is not set, so private repositories are not listed")
    host, repositories = find(api, hosts, output)
    if not repositories:
        problem = f"{host.product} lists no repositories of {host.owner}"
        raise CommandError(f"{problem}; private repositories require a token in {TOKEN_VARIABLE}", Exit.NOT_FOUND)
    owner = _check_owner(wanted.name or host.owner.rpartition("/")[2])
    if is_open := caller.get("access") == "open":
        output.warning("the cluster has no access control: anyone can read these repositories, and their settings are left out")
    output.progress(f"{host.product} lists {counted(len(repositories), 'repository', 'repositories')} of {host.owner}")

    wanted = replace(wanted, git_settings=git_settings(host) if api.token else (), quiet=True)
    moves, mover = plan(host, repositories, owner), Mover(url, wanted, api, output, stopping, with_settings=not is_open)
    waiting = [move for move in moves if move.result == "waiting"]
    for count, move in enumerate(_in_parallel(mover.run, waiting, jobs, stopping), start=1):
        output.progress(f"[{count}/{len(waiting)}] {move.name}: {move.result}")
    with output.waiting("comparing both sides …"):
        list(_in_parallel(mover.compare, [move for move in moves if move.report], jobs, stopping))

    counts = dict(Counter(move.result for move in moves))
    result: dict[str, Any] = {"source": f"{host.web}/{host.owner}", "host": host.product.lower(), "owner": owner}
    result |= {"counts": counts, "repositories": [move.as_json() for move in moves]}
    output.result(result, _summary(moves, counts))
    if codes := [move.code for move in moves if move.code]:
        problem = f"the import is incomplete for {len(codes):,} of {counted(len(moves), 'repository', 'repositories')}"
        advice = "run the command again when the problems above are solved"
        raise CommandError(f"{problem}; {advice}", Exit.UNKNOWN if Exit.UNKNOWN in codes else Exit.FAILED)
    return result


def _check_owner(owner: str) -> str:
    try:
        return RepositoryName.new(f"{owner}/name").owner
    except BadRepositoryName as error:
        reason = "it contains a slash" if "/" in owner else str(error)
        advice = "give the owner as the second argument: gitquorum repo import --all URL OWNER"
        raise CommandError(f"{owner!r} cannot be an owner here: {reason}; {advice}", Exit.USAGE) from error


def _in_parallel(step: Callable[[Move], None], moves: list[Move], jobs: int, stopping: threading.Event) -> Iterator[Move]:
    """Runs the step for all moves in parallel, and yields each move as it finishes. After Ctrl-C, no new step is started."""

    def attempt(move: Move) -> Move:
        try:
            step(move)
        except (CommandError, NodeSilent, OSError) as error:
            move.result, move.problem = "failed", str(error)
            move.code = error.code if isinstance(error, CommandError) else Exit.FAILED
        return move

    with ThreadPoolExecutor(jobs) as pool:
        try:
            yield from (future.result() for future in as_completed([pool.submit(attempt, move) for move in moves]))
        except BaseException:
            stopping.set()
            pool.shutdown(cancel_futures=True)
            raise


def _summary(moves: list[Move], counts: dict[Any, int]) -> Group:
    rows = [(move.name, move.result, *(_equal(move, what) for what in ("refs", "large_files"))) for move in moves]
    lines = [f"{move.name}: {line}" for move in moves for line in (move.problem, *move.notes) if line]
    total = ", ".join(f"{result}: {count:,}" for result, count in counts.items())
    return Group(table(("repository", "result", "equal refs", "large files"), rows), "\n".join([*lines, total]))


def _equal(move: Move, what: str) -> str:
    return "{equal:,} of {source:,}".format(**move.comparison[what]) if move.comparison else ""


def git_settings(host: Host) -> list[tuple[str, str]]:
    """Gives the source's token to git and git-lfs, through a credential helper that reads it from the environment.

    The helper applies only to the source's origin. The token therefore appears on no command line and in no file, and neither a
    redirect nor a committed ``.lfsconfig`` can send it to another host.
    The first, empty entry disables the user's own credential helpers, so that they cannot store the token."""
    parts, user = urlsplit(host.web), "x-access-token" if host.product == GITHUB else "oauth2"
    name = f"credential.{parts.scheme}://{parts.netloc}.helper"
    return [(name, ""), (name, f'!f() {{ test "$1" != get || printf "username={user}\\npassword=%s\\n" "{_TOKEN}"; }}; f')]
