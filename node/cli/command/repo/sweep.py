"""``gitquorum repo sweep``: starts garbage collection and waits for it.
The nodes continue if the command is interrupted."""

import re
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import asdict
from typing import Annotated
from urllib.parse import urlencode

import typer

from node.cli.client.errors import CommandError, Exit
from node.cli.client.progress import announce
from node.cli.client.repositories import path_of, repository_name
from node.cli.client.rest import NodeSilent, get, linearizable_reads, refuse
from node.cli.client.writes import settled, write
from node.cli.command.options import Consent, NodeUrl, RepoName
from node.cli.command.output import Output
from node.cli.command.previews import DryRun, preview_in, show_dry_run
from node.cli.command.repo.remaining_copies import RemainingCopy, remaining_copies
from node.common.answers.outcomes import Marked
from node.common.answers.previews import LargeFileSet, SweepPreview
from node.common.answers.repositories import SweepState
from node.common.text.printable import printable
from node.common.text.sizes import decimal_size
from node.common.text.wording import counted

POLL_S = 0.5
POLL_S_MAX = 15.0
"""The polling interval grows from ``POLL_S`` to this value, because the node logs every poll."""
LARGE_BYTES = 20 * 10**6
PREVIEW_S = 3600.0
START_S = 600.0
"""In a repository without packs, the request that starts a sweep also deletes the orphans."""
SHOWN_MAX = 20

_UNREACHABLE = "of unreachable commits and deleted release assets"
_ORPHANED = "without a pointer here (orphans), which other repositories may use through lfs.url"

AFTER_NOW = (
    "In a minute, check it: in an empty repository, git fetch URL OLD_COMMIT must fail with 'not "
    "our ref'.\n"
    "Each node that is up deletes the old files after replaced_packs_keep_s (10 minutes); "
    "the others when they are back.\n"
    "If you have removed a password, change it."
)


@linearizable_reads()
def sweep(
    url: NodeUrl,
    name: RepoName,
    output: Output,
    consent: Consent,
    *,
    now: Annotated[
        bool,
        typer.Option(
            "--now",
            description=(
                "Remove all unreachable objects now, such as a leaked secret. "
                "Asks for confirmation."
            ),
        ),
    ] = False,
    commits: Annotated[
        list[str] | None,
        typer.Option(
            "--commit",
            metavar="ID",
            description=(
                "A commit with a leaked secret, which is removed even from the pull requests that "
                "have it. Implies --now, and can be repeated."
            ),
        ),
    ] = None,
    # The manual documents --keep-orphans, with which a script states the default.
    delete_orphans: Annotated[
        bool | None,
        typer.Option(
            "--delete-orphans/--keep-orphans",
            description=(
                "Whether to delete the large files to which the repository has no pointer, such "
                "as those of a refused push. They are kept by default, because other "
                "repositories may use them through lfs.url."
            ),
        ),
    ] = None,
    dry_run: DryRun = False,
    wait_s: Annotated[
        float,
        typer.Option(
            "--wait",
            ge=0,
            metavar="SECONDS",
            description=(
                "How long to wait for the sweep to finish. After that, it continues in the "
                "background."
            ),
        ),
    ] = 3600,
) -> None:
    """Delete the objects that have been unreachable for 14 days, with their large files.
    Does not block pushes."""
    path = f"{path_of(repository_name(name))}/sweep"
    failed = f"{name} was not swept"
    commits = _checked(commits or [])
    now = now or bool(commits)
    before = get(url, path).require(failed, SweepState)
    orphans = bool(delete_orphans)

    preview = None
    # The preview is refused for the same reasons as the sweep, and says which one applies.
    is_required = dry_run or bool(commits) or not before["can_start"]
    if is_required or before["large_files"]:
        with output.waiting(f"searching {name} for what the sweep deletes …"):
            named = {"commits": ",".join(commits)} if commits else {}
            query = urlencode({"now": str(now).lower(), **named})
            answer = get(url, f"{path}-preview?{query}", PREVIEW_S)
        preview = preview_in(answer, failed, SweepPreview, required=is_required)
    statement = list(_statement(before, name, preview, now=now, orphans=orphans))
    copies = remaining_copies(url, before["repo_id"]) if now else []
    remaining = {"remaining_copies": [asdict(each) for each in copies]} if now else {}
    keeps_orphans = not orphans and bool(preview and preview["orphans"]["count"])
    places = _warning(copies, keeps_orphans=keeps_orphans, names_commits=bool(commits))
    warning = list(places) if now else []
    if preview and dry_run:
        planned = {**preview, "delete_orphans": orphans, **remaining}
        show_dry_run(planned, statement + warning, output)
        return
    announce(statement, output)
    if now or delete_orphans:
        consent(f"Remove all of that from {name}, permanently?")

    asked = {"now": now, "delete_orphans": orphans}
    body = {**asked, "commits": commits} if commits else asked
    check_with = f"gitquorum audit --repo {name} as an operator, or just repeat the sweep"
    marked = settled(
        write(url, "POST", path, body, check_with=check_with, timeout_s=START_S), failed, Marked
    )
    size = before["size"]
    since = f"since version {marked['keeps_from']}"
    lately = f"everything that was reachable within {_kept_for(before)} ({since})"
    kept = "only what refs and pull requests reach now" if now else lately
    if size >= LARGE_BYTES:
        slow = f"; nodes pack and check all of its {decimal_size(size)}, which takes minutes"
    else:
        slow = ""

    def progress(done_bytes: int) -> None:
        output.progress(f"{name}: {decimal_size(done_bytes)} of {decimal_size(size)} swept")

    with output.waiting(f"sweeping {name}; it keeps {kept}{slow} …"):
        after = _ended(url, path, name, wait_s, progress)
    result = {
        **marked,
        "running": after is None,
        "size_before": size,
        "size": after and after["size"],
        **remaining,
    }
    if after is None:
        output.result(result, "\n".join([f"the sweep of {name} is still running", *warning]))
        if wait_s:
            advice = "an operator can look for 'not swept' in the nodes' logs"
            raise CommandError(
                f"the sweep has not finished within {wait_s:g} s; {advice}", Exit.UNKNOWN
            )
        return
    said = f"swept {name}: {decimal_size(size)} before, {decimal_size(after['size'])} now"
    deleted = after.get("large_files_deleted")
    if deleted:
        said += f"; deleted {counted(deleted, 'large file')}"
    lines = [said, AFTER_NOW, *warning] if now else [said]
    output.result({**result, "large_files_deleted": deleted}, "\n".join(lines))
    if preview:
        _check_deleted(preview, deleted, orphans=orphans)


def _checked(commits: list[str]) -> list[str]:
    for commit in commits:
        if not re.fullmatch("[0-9a-fA-F]{7,64}", commit):
            problem = f"--commit needs at least 7 digits of a commit's ID, not {commit!r}"
            raise CommandError(problem, Exit.USAGE)
    return commits


def _warning(
    copies: list[RemainingCopy], *, keeps_orphans: bool, names_commits: bool
) -> Iterator[str]:
    yield "What the sweep removes can remain in:"
    if keeps_orphans:
        yield "  the large files of refused pushes or other repositories: see --delete-orphans"
    for each in copies:
        yield printable(f"  {each.place}: {each.advice}")
    which = "any other commit that has it" if names_commits else "the secret's commit"
    yield f"  the commits of pull requests, also closed ones: name {which} with --commit"
    yield "  the comments of pull requests that quote it: delete those, and sweep again"
    yield "  forks, unscheduled backups and clones; a clone can also push it again"


def _statement(
    state: SweepState, name: str, preview: SweepPreview | None, *, now: bool, orphans: bool
) -> Iterator[str]:
    yield f"This permanently deletes from {name}:"
    if now:
        objects = "the Git objects that are unreachable now"
    else:
        objects = f"the Git objects that have been unreachable for {_kept_for(state)}"
    yield (
        f"  {objects} (about {decimal_size(preview['objects_size'])})"
        if preview
        else f"  {objects}"
    )
    if preview:
        yield from _pulls(preview.get("pull_requests", []))
        yield from _files(preview["large_files"], _UNREACHABLE)
        if orphans:
            yield from _files(preview["orphans"], _ORPHANED)
        yield from _kept_files(state, preview, now=now, orphans=orphans)
    elif state["large_files"]:
        yield f"  any large files {_UNREACHABLE}"
        if orphans:
            yield f"  any large files {_ORPHANED}"
    if now:
        yield "If the cluster has a broker, it also empties the queue gitquorum.inspect."


def _kept_for(state: SweepState) -> str:
    days = state["sweep_days"]
    return "1 day" if days == 1 else f"{days:g} days"


def _kept_files(
    state: SweepState, preview: SweepPreview, *, now: bool, orphans: bool
) -> Iterator[str]:
    if orphans and not now:
        yield (
            f"It keeps the files that were uploaded within {_kept_for(state)}. "
            "To delete those orphans too, add --now."
        )
    found = preview["orphans"]
    if not found["count"]:
        return
    files = f"{counted(found['count'], 'large file')} ({decimal_size(found['size'])}) {_ORPHANED}"
    if orphans:
        yield "To keep the orphans, leave out --delete-orphans."
    else:
        yield f"It keeps {files}. See --delete-orphans."


def _pulls(numbers: list[int]) -> Iterator[str]:
    if numbers:
        shown = ", ".join(f"#{number}" for number in numbers[:SHOWN_MAX])
        more = ", and more; see --dry-run --json" if len(numbers) > SHOWN_MAX else ""
        yield f"  the commits of {counted(len(numbers), 'pull request')}: {shown}{more}"


def _files(files: LargeFileSet, which: str) -> Iterator[str]:
    if files["count"]:
        yield f"  {counted(files['count'], 'large file')} ({decimal_size(files['size'])}) {which}:"
    yield from (f"    {sha256}" for sha256 in files["files"][:SHOWN_MAX])
    if files["count"] > SHOWN_MAX:
        yield f"    and {files['count'] - SHOWN_MAX:,} more; see --dry-run --json"


def _check_deleted(preview: SweepPreview, deleted: int | None, *, orphans: bool) -> None:
    """Raises ``CommandError`` unless the sweep is known to have deleted as many large files as the
    command has announced."""
    announced = preview["large_files"]["count"]
    if orphans:
        announced += preview["orphans"]["count"]
    if (deleted or 0) < announced:
        problem = (
            "some of the listed large files may remain, "
            "for example because pushes arrived during the sweep"
        )
        raise CommandError(
            f"{problem}; to see what is left, repeat the command with --dry-run", Exit.UNKNOWN
        )


def _ended(
    url: str, path: str, name: str, wait_s: float, progress: Callable[[int], None]
) -> SweepState | None:
    began_at = time.monotonic()
    shown_bytes = 0
    while (spent_s := time.monotonic() - began_at) < wait_s:
        time.sleep(min(max(POLL_S, spent_s / 10), POLL_S_MAX, wait_s - spent_s))
        with suppress(NodeSilent):  # the node may be restarting
            answer = get(url, path)
            state = answer.body_as(SweepState)
            if answer.ok:
                if not state["running"]:
                    return state
                done_bytes = state["done_bytes"]
                if done_bytes >= shown_bytes + LARGE_BYTES:
                    shown_bytes = done_bytes
                    progress(shown_bytes)
            elif answer.status < 429:
                raise refuse(answer, name)
    return None
