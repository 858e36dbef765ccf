"""``gitquorum repo autolink``: lists, sets and removes the autolinks of a repository or an
owner."""

from typing import Annotated

import typer

from node.cli.client.errors import CommandError, Exit
from node.cli.client.records import change, record, record_key
from node.cli.command.options import NodeUrl, RepoOrOwner
from node.cli.command.output import Output, table
from node.cli.command.previews import show_replaced
from node.records.access.autolinks import check_prefix, check_url


def autolink(
    url: NodeUrl,
    name: RepoOrOwner,
    output: Output,
    prefix: Annotated[
        str | None, typer.Argument(description="For example JIRA-. Omit it to list the autolinks.")
    ] = None,
    target: Annotated[
        str | None,
        typer.Argument(
            description="Where the link leads. <num> stands for what follows the prefix.",
            metavar="URL",
        ),
    ] = None,
    numeric: Annotated[
        bool,
        typer.Option(
            "--numeric", description="Match only digits after the prefix, and no letters."
        ),
    ] = False,
    off: Annotated[bool, typer.Option("--off", description="Remove the autolink.")] = False,
) -> None:
    """Turn words such as JIRA-123 into links in pull requests and commit messages.

    An owner's autolinks apply only for readers who have a role in the repository."""
    key = record_key(name)
    if prefix is None and not (off or numeric):
        _show(url, key, output)
    elif prefix is not None and off and target is None and not numeric:
        _remove(url, key, prefix, output)
    elif prefix is not None and target is not None and not off:
        try:
            check_prefix(prefix)
            check_url(target)
        except ValueError as error:
            raise CommandError(str(error), Exit.USAGE) from error
        _set(url, key, prefix, {"url": target, "numeric": numeric}, output)
    else:
        raise CommandError(
            "give a prefix, and either a URL or --off: "
            f"gitquorum repo autolink {key} JIRA- 'https://jira.example.com/browse/JIRA-<num>'",
            Exit.USAGE,
        )


def _show(url: str, key: str, output: Output) -> None:
    found = record(url, key, entries=False).get("autolinks", {})
    rows = [
        (prefix, each["url"], "digits" if each.get("numeric") else "letters and digits")
        for prefix, each in sorted(found.items())
    ]
    shown = table(("prefix", "url", "matches"), rows) if rows else f"{key} has no autolinks"
    output.result(found, shown)


def _remove(url: str, key: str, prefix: str, output: Output) -> None:
    if prefix not in record(url, key, entries=False).get("autolinks", {}):
        raise CommandError(
            f"{key} has no autolink {prefix}; list them with: gitquorum repo autolink {key}",
            Exit.NOT_FOUND,
        )
    _set(url, key, prefix, None, output)


def _set(url: str, key: str, prefix: str, entry: dict[str, object] | None, output: Output) -> None:
    answer = change(
        url,
        {key: {"autolinks": {prefix: entry}}},
        f"the autolinks of {key} are unchanged",
        check_with=f"gitquorum repo autolink {key}",
    )
    show_replaced(answer, output)
    output.result({"name": key, "prefix": prefix, "changed": bool(answer.get("changed"))})
