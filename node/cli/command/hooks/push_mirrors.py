"""``gitquorum push-mirror``: manages push mirrors through the REST API.

After a change, a command waits for a while, and reports the state that it has seen. It fails if the
mirror does.
"""

import time
from typing import Annotated, Any

import typer
from rich.console import Group

from node.cli.client.errors import CommandError, Exit
from node.cli.client.hooks import MIRRORS, listed_mirrors
from node.cli.client.repositories import repository_name
from node.cli.client.rest import NodeSilent, get
from node.cli.client.writes import settled, write
from node.cli.command.hooks.patterns import warn_of_unmatched
from node.cli.command.hooks.webhooks import checked_name
from node.cli.command.options import At, Confirm, NodeUrl, read_secret, url_of
from node.cli.command.output import Output, table
from node.common.answers.access import AccessChanged
from node.common.answers.mirrors import MirrorMade, MirrorShown
from node.common.text.wording import counted, duration, some
from node.records.access.hooks.hooks import OVERWRITES_MAX
from node.records.access.hooks.mirrors import TOKEN_BYTES_MAX, check_address
from node.records.access.protection.protect import full_pattern
from node.records.access.records import RecordRefused
from node.service.checks.mirrors import LIST_COMMAND, described
from node.service.checks.webhooks import covered

WRITE_S = 60.0
"""The node may first ask the target, for which it allows 30 s."""
WAIT_S = 30.0
POLL_S = 0.5
CHECKED_MAX = 20
"""The number of mirrors whose patterns a listing compares with the refs."""

Name = Annotated[str, typer.Argument(description="Name of the mirror.", metavar="NAME")]
Url = Annotated[
    str,
    typer.Argument(
        description=(
            "HTTPS URL of the repository on the other host. {name} and {owner} stand for the parts "
            "of each repository's name. mirror_targets in node.toml must list its origin. "
            "If the host needs a user name, write https://USER@HOST/PATH."
        ),
        metavar="URL",
    ),
]
Repos = Annotated[
    list[str],
    typer.Option(
        "--repos",
        description=(
            "The repositories to copy: acme/web, 'acme/*' or '*'. You must be their admin. "
            "Repeatable."
        ),
        metavar="PATTERN",
    ),
]
Refs = Annotated[
    list[str] | None,
    typer.Option(
        "--refs",
        description="Send only these refs: main, 'release/*' or 'refs/tags/v*'. Repeatable.",
        metavar="PATTERN",
    ),
]
Covered = Annotated[
    str,
    typer.Option(
        "--repo",
        description="List only the mirrors that cover this repository.",
        metavar="OWNER/REPO",
    ),
]


def add(
    url: NodeUrl, name: Name, target: Url, repos: Repos, output: Output, refs: Refs = None
) -> None:
    """Keep a current copy of repositories on another host, such as GitHub, GitLab or Gitea.

    Create the repositories there first. The command asks for a token of that host which may push,
    or reads it from standard input.
    """
    try:
        check_address(target)
    except RecordRefused as error:
        raise CommandError(str(error), Exit.USAGE) from error
    patterns = list(map(full_pattern, refs or ()))
    wish = {
        "name": checked_name(name),
        "url": target,
        "repos": [pattern.lower() for pattern in repos],
        "refs": patterns,
        "token": _token(),
    }
    answer = write(url, "POST", MIRRORS, wish, check_with=LIST_COMMAND, timeout_s=WRITE_S)
    made = settled(answer, f"the mirror {name} was not added", MirrorMade)
    warn_of_unmatched(url, output, name, made["repos"], patterns)
    _follow(url, name, output, f"added {name}, which pushes {' '.join(made['repos'])} to {target}")


def show_list(url: NodeUrl, output: Output, repository: Covered = "") -> None:
    """List the push mirrors of the repositories and owners that you administer, with their lag and
    last errors."""
    found = sorted(listed_mirrors(url, repository), key=lambda each: each["name"])
    if not found:
        output.result(
            found,
            "you administer no such push mirrors" if repository else "you have no push mirrors",
        )
        return
    rows = [(each["name"], each["url"], covered(each), each["by"], _state(each)) for each in found]
    errors = [
        f"{each['name']}: {described(problem)}" for each in found for problem in each["problems"]
    ]
    listing = table(("mirror", "target", "repositories", "by", "state"), rows)
    output.result(found, Group(listing, *(["", *errors] if errors else ())))
    limited = [each for each in found if each["refs"] and each["state"] == "current"]
    for each in limited[:CHECKED_MAX]:
        warn_of_unmatched(url, output, each["name"], each["repos"], each["refs"])


def set_token(url: NodeUrl, name: Name, output: Output) -> None:
    """Replace the token of a push mirror. The command asks for it, or reads it from standard
    input."""
    _change(url, "PUT", name, "/token", {"token": _token()})
    _follow(url, name, output, f"replaced the token of {name}")


def overwrite(
    url: NodeUrl,
    name: Name,
    repository: Annotated[
        str, typer.Argument(description="The repository here.", metavar="OWNER/REPO")
    ],
    output: Output,
    confirm: Confirm,
    refs: Annotated[
        list[str] | None,
        typer.Argument(description="Default: all that are reported.", metavar="REF"),
    ] = None,
) -> None:
    """Overwrite the refs that somebody else has moved at a mirror's target. Their commits may be
    lost there."""
    key = repository_name(repository).key
    problems = (each for each in _shown(url, name)["problems"] if each["repository"].lower() == key)
    conflicts = [conflict for each in problems for conflict in each["conflicts"]]
    if refs:
        reported = {each["ref"] for each in conflicts}
        chosen = {_full_ref(ref, reported, name) for ref in refs}
        conflicts = [each for each in conflicts if each["ref"] in chosen]
    if not conflicts:
        raise CommandError(
            f"the mirror {name} reports no conflict in {repository}; see: {LIST_COMMAND}",
            Exit.NOT_FOUND,
        )

    conflicts = conflicts[:OVERWRITES_MAX]
    for each in conflicts:
        was = f"discards {each['oid']}" if each["oid"] else "was deleted there, and returns"
        output.progress(f"{each['ref']}: {was}")
    confirm(f"Overwrite {counted(len(conflicts), 'ref')} at the target?")
    _change(url, "POST", name, "/overwrite", {"conflicts": [each["id"] for each in conflicts]})
    done = f"{name} may overwrite {some([each['ref'] for each in conflicts])}"
    _follow(url, name, output, done)


def retry(url: NodeUrl, name: Name, output: Output) -> None:
    """Try again now to send what a push mirror's target has refused."""
    _change(url, "POST", name, "/retry")
    _follow(url, name, output, f"{name} tries again")


def resume(url: NodeUrl, name: Name, output: Output) -> None:
    """Resume a push mirror after a restore or a rollback. It overwrites nothing that only its
    target has."""
    _change(url, "POST", name, "/resume")
    _follow(url, name, output, f"resumed {name}")


def remove(
    context: typer.Context, name: Name, output: Output, confirm: Confirm, node: At = None
) -> None:
    """Remove a push mirror from the repositories that you administer. The copies on the other host
    stay."""
    confirm(f"Remove the push mirror {name}, and its token?")
    _change(url_of(context, node), "DELETE", name, "")
    output.result(
        {"name": name, "removed": True}, f"removed {name}; revoke its token on the other host"
    )


def _token() -> str:
    """A token is never an argument, because other users of a machine can read those."""
    token = read_secret("Token of the other host: ", 8 * TOKEN_BYTES_MAX)
    if not token.strip():
        raise CommandError("the other host's token is missing: pass it on stdin", Exit.USAGE)
    return token.strip()


def _full_ref(ref: str, reported: set[str], name: str) -> str:
    for each in (ref, f"refs/heads/{ref}", f"refs/tags/{ref}"):
        if each in reported:
            return each
    raise CommandError(
        f"the mirror {name} reports no conflict on {ref}; see: {LIST_COMMAND}", Exit.NOT_FOUND
    )


def _change(
    url: str, method: str, name: str, part: str, body: dict[str, Any] | None = None
) -> None:
    path = f"{MIRRORS}/{checked_name(name)}{part}"
    answer = write(url, method, path, body, check_with=LIST_COMMAND, timeout_s=WRITE_S)
    settled(answer, f"the mirror {name} was not changed", AccessChanged)


def _shown(url: str, name: str) -> MirrorShown:
    answer = get(url, f"{MIRRORS}/{checked_name(name)}")
    return answer.require(f"the mirror {name} cannot be read", MirrorShown)


def _follow(url: str, name: str, output: Output, done: str) -> None:
    """Reports a committed change, and then the state that it leads to."""
    output.progress(done)
    give_up_at = time.monotonic() + WAIT_S
    try:
        with output.waiting("waiting for the target …"):
            mirror = _shown(url, name)
            while mirror["state"] in ("behind", "unknown") and time.monotonic() < give_up_at:
                time.sleep(POLL_S)
                mirror = _shown(url, name)
    except (CommandError, NodeSilent) as error:
        raise CommandError(
            f"the change is saved, but its result is unknown: {error}; see: {LIST_COMMAND}"
        ) from error

    if mirror["problems"]:
        output.result(mirror)
        lines = [described(each) for each in mirror["problems"]]
        raise CommandError("\n".join([f"the change is saved, but {name} is not current:", *lines]))
    results = {
        "current": f"{name} is current",
        "paused": f"{name} is paused while its repositories are in the trash",
    }
    unfinished = f"{name} is not current yet, and goes on in the background; see: {LIST_COMMAND}"
    output.result(mirror, results.get(mirror["state"], unfinished))


def _state(mirror: MirrorShown) -> str:
    if not mirror["waiting"]:
        return mirror["state"]
    repositories = counted(mirror["waiting"], "repository", "repositories")
    return f"{mirror['state']}: {repositories}, for {duration(mirror['lag_s'])}"
