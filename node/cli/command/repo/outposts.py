"""``gitquorum repo edit --outpost``, ``repo outposts`` and ``repo conflicts``."""

import time
from collections.abc import Callable, Sequence
from shlex import join
from urllib.parse import quote

from rich.table import Table

from node.cli.client.errors import CommandError, Exit
from node.cli.client.outposts import LATER_PAGES, listed
from node.cli.client.repositories import path_of, repository_name
from node.cli.client.rest import get_pages
from node.cli.client.writes import settled, write
from node.cli.command.options import Consent, NodeUrl, RepoName, never_ask
from node.cli.command.output import Output, table
from node.cli.command.previews import review
from node.common.answers.outposts import Conflict, ConflictPage, OutpostInfo, OutpostPage
from node.common.text.wording import counted
from node.records.access.removals import Removal

WAIT_S = 30.0
"""How long the command waits for the outpost. A timeout does not cancel the operation."""
POLL_S = 0.2
WRITE_S = 60.0

_AT_HOME = ("-c", "http.extraHeader=X-Gitquorum-Consistency: linearizable")


def check_options(
    outpost: str | None, no_outpost: str | None, *, tuned: bool, accept_loss: bool, others: bool
) -> None:
    if tuned and outpost is None:
        raise CommandError("--writes and --policy need --outpost REGION", Exit.USAGE)
    if accept_loss and no_outpost is None:
        raise CommandError("--accept-loss needs --no-outpost REGION", Exit.USAGE)
    if (outpost is not None) + (no_outpost is not None) + others > 1:
        raise CommandError(
            "change one outpost at a time, and use a separate command for other settings",
            Exit.USAGE,
        )
    if "" in (outpost, no_outpost):
        raise CommandError(
            "specify the outpost's region; a cluster admin can run: gitquorum node list", Exit.USAGE
        )


def configure(
    url: str, name: str, region: str, output: Output, *, writes: str | None, policy: str | None
) -> None:
    asked = {key: value for key, value in (("writes", writes), ("policy", policy)) if value}
    answer = write(
        url,
        "PUT",
        f"{_path(name)}/{quote(region, safe='')}",
        asked,
        check_with=_show_command(name),
        timeout_s=WRITE_S,
    )
    body = settled(answer, f"the outposts of {name} were not changed", OutpostPage)
    found = _wait(
        url, name, region, body, lambda found: found is None or found["state"] != "starting"
    )
    if found is None:
        raise CommandError(f"{name}@{region} was removed while this command was running")
    if found["writes"] == "always":
        when = "all pushes of its region"
    else:
        when = "pushes while its region is cut off"
    lines = [f"{name}@{region} accepts {when}; conflicts: {found['policy']}"]
    if found["state"] == "starting":
        lines.append(
            "it is still copying from home, and accepts no pushes until it has finished; see: "
            f"{_show_command(name)}"
        )
    output.result(found, "\n".join(lines))


def remove(
    url: str,
    name: str,
    region: str,
    output: Output,
    *,
    accept_loss: bool,
    consent: Consent = never_ask,
) -> None:
    if accept_loss:
        text = f"discard any pushes to {name}@{region} that have not reached home"
        review([Removal(text)], output, consent, f"to count them, run: {_show_command(name)}")
    path = f"{_path(name)}/{quote(region, safe='')}{'?accept_loss=true' if accept_loss else ''}"
    body = settled(
        write(url, "DELETE", path, check_with=_show_command(name), timeout_s=WRITE_S),
        f"{name}@{region} was not removed",
        OutpostPage,
    )
    found = _wait(url, name, region, body, lambda found: found is None)
    if found:
        text = (
            f"{name}@{region} is removed once its pushes are home ({_state(found)}); see: "
            f"{_show_command(name)}"
        )
    else:
        text = f"removed {name}@{region}" + ("" if accept_loss else "; all its pushes are home")
    output.result({"repo_id": name, "region": region, "removed": found is None}, text)


def show(url: NodeUrl, name: RepoName, output: Output) -> None:
    """Show a repository's outposts and their pushes that have not reached home."""
    found = listed(url, _path(name), f"the outposts of {name} cannot be listed")
    output.result({"outposts": found}, table_of(found) if found else f"{name} has no outposts")


def table_of(outposts: Sequence[OutpostInfo]) -> Table:
    rows = [
        (f"{each['repo_id']}@{each['region']}", each["writes"], each["policy"], _state(each))
        for each in outposts
    ]
    return table(("outpost", "writes", "policy", "state"), rows)


def conflicts(url: NodeUrl, name: RepoName, output: Output) -> None:
    """List the conflicts between a repository and its outposts, and show the commands that merge
    the losing side."""
    path = f"{path_of(repository_name(name))}/conflicts"
    failed = f"the conflicts of {name} cannot be listed"
    pages = get_pages(url, path, failed, ConflictPage, LATER_PAGES)
    found = [each for page in pages for each in page["conflicts"]]
    # The second command deletes the conflict ref, so it must not run after a failed merge.
    lines = [f"{each['name']}\n  {' && '.join(_commands(each))}" for each in found]
    heading = (
        f"{name} has {counted(len(found), 'conflict')}. To merge one, check out its branch and run:"
    )
    output.result(
        {"conflicts": [{**each, "commands": _commands(each)} for each in found]},
        "\n".join((heading, *lines)) if found else f"{name} has no conflicts",
    )


def _commands(conflict: Conflict) -> list[str]:
    """Returns git commands that resolve a conflict. Only branches are merged.
    The clone may come from home or the outpost."""
    git = ("git", *_AT_HOME) if conflict["held"] else ("git",)
    kept = conflict["name"]
    ref = conflict["ref"] or ""
    if not ref.startswith("refs/heads/"):
        return [join((*git, "fetch", "origin", kept)), join((*git, "push", "origin", f":{kept}"))]
    # Pulling a deleted branch would fail, and the push would recreate it from HEAD.
    if not conflict["ref_exists"]:
        create = (*git, "push", "--atomic", "origin", f"{conflict['oid']}:{ref}", f":{kept}")
        return [join((*git, "fetch", "origin", kept)), join(create)]
    pull = (*git, "pull", "--no-rebase", "--no-edit", "origin", ref, kept)
    return [join(pull), join((*git, "push", "--atomic", "origin", f"HEAD:{ref}", f":{kept}"))]


def _state(outpost: OutpostInfo) -> str:
    facts: list[str] = [] if outpost["state"] == "active" else [outpost["state"]]
    if not outpost["reachable"]:
        return ", ".join((*facts, "not reachable from this node"))
    if outpost["unsent_refs"]:
        facts.append(
            f"{counted(outpost['unsent_refs'], 'ref')} not home, "
            f"the oldest for {outpost['unsent_seconds']:.0f} s"
        )
    if outpost["conflicts"]:
        facts.append(counted(outpost["conflicts"], "conflict"))
    return ", ".join(filter(None, (*facts, outpost["problem"]))) or "all pushes are home"


def _wait(
    url: str, name: str, region: str, body: OutpostPage, done: Callable[[OutpostInfo | None], bool]
) -> OutpostInfo | None:
    until = time.monotonic() + WAIT_S
    outposts = body["outposts"]
    while True:
        found = next((each for each in outposts if each["region"] == region), None)
        if done(found) or time.monotonic() >= until:
            return found
        time.sleep(POLL_S)
        outposts = listed(url, _path(name), f"the change is recorded, but {name} cannot be read")


def _path(name: str) -> str:
    return f"{path_of(repository_name(name))}/outposts"


def _show_command(name: str) -> str:
    return f"gitquorum repo outposts {name}"
