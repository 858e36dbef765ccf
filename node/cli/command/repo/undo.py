"""``gitquorum repo reflog`` and ``repo restore-ref``."""

from collections.abc import Iterator, Mapping
from datetime import UTC, datetime
from itertools import islice
from shlex import quote
from typing import Annotated
from urllib.parse import urlencode

import typer

from node.cli.client.errors import CommandError, Exit
from node.cli.client.repositories import path_of, repository_name
from node.cli.client.rest import get, linearizable_reads
from node.cli.client.times import HELP, GivenTime, given_time, in_utc
from node.cli.client.writes import settled, write
from node.cli.command.options import Confirm, NodeUrl, RepoName
from node.cli.command.output import Output, table
from node.common.answers.undo import RefChange, Reflog, RefRestored

RESTORE_TIMEOUT_S = 600.0
"""The timeout is long because, during a garbage collection, the node has to repack the restored
objects."""


def reflog(
    url: NodeUrl,
    name: RepoName,
    output: Output,
    ref: Annotated[
        str,
        typer.Argument(
            description="A branch, tag or full ref name. Default: all.", show_default=False
        ),
    ] = "",
    limit: Annotated[
        int, typer.Option(ge=1, le=1_000_000, description="Number of updates to show.")
    ] = 50,
) -> list[RefChange]:
    """Show who created, moved and deleted refs, newest first."""
    found = list(islice(_entries(url, name, ref), limit + 1))
    entries = found[:limit]
    listing = table(
        ("version", "time (UTC)", "ref", "old", "new", "by"), [_row(entry) for entry in entries]
    )
    output.result(entries, listing if entries else f"{name} has no updates of {ref or 'any ref'}")
    if len(found) > limit:
        output.progress("there are older updates; raise --limit to see them")
    return entries


@linearizable_reads()
def restore_ref(
    url: NodeUrl,
    name: RepoName,
    ref: Annotated[str, typer.Argument(description="A branch, tag or full ref name.")],
    output: Output,
    confirm: Confirm,
    *,
    before: Annotated[
        int | None,
        typer.Option(
            ge=1,
            metavar="VERSION",
            description="The version in repo reflog to undo. Default: the last.",
        ),
    ] = None,
    at: Annotated[
        str | None,
        typer.Option(metavar="TIME", description=f"Restore its value at this time, {HELP}."),
    ] = None,
    as_: Annotated[
        str,
        typer.Option(
            "--as", metavar="NAME", description="Create this ref instead, and leave REF unchanged."
        ),
    ] = "",
) -> Mapping[str, object]:
    """Restore a deleted or overwritten branch or tag.
    The same protection rules apply as for a push."""
    if at is not None and before:
        raise CommandError("--at and --before cannot be used together", Exit.USAGE)
    time = None if at is None else given_time(at)
    if time:
        output.progress(time.reading)
    latest = _latest(url, name, ref)
    ref = latest["ref"]
    check_with = f"gitquorum repo reflog {name} {quote(latest['ref'])}"
    entries = _entries(url, name, ref, before or latest["version"])
    if time:
        wanted, origin = _value_at(entries, time, ref, check_with)
    else:
        wanted, origin = _value_before(entries, before, ref, check_with)
    current = latest["new"]
    if as_:
        ref = as_ if as_.startswith("refs/") else f"refs/{ref.split('/')[1]}/{as_}"
        current = None
    if current == wanted:
        unchanged = {"repo_id": name, "ref": ref, "old": current, "new": wanted}
        output.result(unchanged, f"{ref} already points to {wanted[:10]}")
        return unchanged
    if current:
        confirm(f"Move {ref} from {current[:10]} back to {wanted[:10]}, like a force push?")
    path = f"{path_of(repository_name(name))}/restore-ref"
    body = {"ref": ref, "to": wanted, "expected": current}
    result = settled(
        write(url, "POST", path, body, check_with=check_with, timeout_s=RESTORE_TIMEOUT_S),
        "nothing was restored",
        RefRestored,
    )
    message = f"restored {ref} to {wanted[:10]}, {origin}"
    if current:
        message += (
            f"\nto undo this: gitquorum repo restore-ref {name} {quote(ref)} --before "
            f"{result['version']}"
        )
    output.result(result, message)
    return result


def _value_before(
    entries: Iterator[RefChange], before: int | None, ref: str, check_with: str
) -> tuple[str, str]:
    """Returns the value to restore, and its description."""
    entry = next((each for each in entries if each["old"]), None)
    if entry is None or entry["old"] is None or before not in (None, entry["version"]):
        when = f"in version {before}" if before else "since it was created"
        raise CommandError(
            f"{ref} was not moved or deleted {when}; see: {check_with}", Exit.NOT_FOUND
        )
    return entry["old"], f"the value before version {entry['version']}"


def _value_at(
    entries: Iterator[RefChange], time: GivenTime, ref: str, check_with: str
) -> tuple[str, str]:
    """Like ``_value_before``, but takes the value of the last update that is not after ``time``."""
    entry = next((each for each in entries if time.includes(_time_of(each))), None)
    if entry is None or entry["new"] is None:
        why = "had been deleted" if entry else "has no update"
        raise CommandError(f"{ref} {why} by {in_utc(time.at)}; see: {check_with}", Exit.NOT_FOUND)
    return entry["new"], f"the value of version {entry['version']}, of {in_utc(_time_of(entry))}"


def _time_of(entry: RefChange) -> datetime:
    return datetime.fromtimestamp(entry["at_ms"] / 1000, UTC)


def _latest(url: str, name: str, ref: str) -> RefChange:
    """Returns the ref's latest update.
    ``ref`` may be a short name, but it must match exactly one ref in the history."""
    if ref.startswith("refs/"):
        names = [ref]
    else:
        names = [f"refs/heads/{ref}", f"refs/tags/{ref}"]
        if "/" in ref:
            names.append(f"refs/{ref}")
    found = [entry for each in names for entry in islice(_entries(url, name, each), 1)]
    if not found:
        raise CommandError(
            f"{name} has never had a ref {ref}; see: gitquorum repo reflog {name}", Exit.NOT_FOUND
        )
    if len(found) > 1:
        raise CommandError(
            f"{ref} is ambiguous; specify {' or '.join(entry['ref'] for entry in found)}",
            Exit.USAGE,
        )
    return found[0]


def _entries(url: str, name: str, ref: str, until: int | None = None) -> Iterator[RefChange]:
    while True:
        query = urlencode({"ref": ref, **({"until": until} if until else {})}, errors="replace")
        answer = get(url, f"{path_of(repository_name(name))}/reflog?{query}").require(
            f"cannot read the reflog of {name}", Reflog
        )
        yield from answer["entries"]
        if (until := answer["next"]) is None:
            return


def _row(entry: RefChange) -> tuple[object, ...]:
    at = _time_of(entry).strftime("%Y-%m-%d %H:%M:%S")
    return (
        entry["version"],
        at,
        entry["ref"],
        (entry["old"] or "")[:10],
        (entry["new"] or "deleted")[:10],
        entry["actor"],
    )
