"""``gitquorum quota set | show | list``."""

import re
from collections.abc import Sequence
from decimal import Decimal
from typing import Annotated

import typer
from rich.table import Table

from node.cli.client.errors import CommandError, Exit
from node.cli.client.records import change, record_key, records
from node.cli.client.rest import get
from node.cli.command.options import NodeUrl
from node.cli.command.output import Output, table
from node.cli.command.previews import show_replaced
from node.common.answers.access import Quota
from node.common.text.sizes import size_text

_SIZE = re.compile(r"(\d{1,16}(?:\.\d{1,3})?) ?(?:([kmgt])(i?)b|b)?", re.ASCII)

Name = Annotated[
    str,
    typer.Argument(description="A repository (acme/web), an account or a group.", metavar="NAME"),
]
Size = Annotated[
    str,
    typer.Argument(
        description="For example 500MiB or 10GB. none removes the quota.", metavar="SIZE"
    ),
]


def set_(url: NodeUrl, name: Name, size: Size, output: Output) -> None:
    """Set or remove a quota. Requires a cluster admin."""
    key = record_key(name)
    limit = _bytes_of(size)
    answer = change(
        url,
        {key: {"quota_bytes": limit}},
        f"the quota of {name} is unchanged",
        check_with=f"gitquorum quota show {name}",
    )
    show_replaced(answer, output)
    try:
        shown = show(url, name, output)
    except CommandError as error:
        quota = "none" if limit is None else size_text(limit)
        output.result({"name": key, "quota_bytes": limit}, f"the quota of {name} is now {quota}")
        output.warning(str(error))
        return
    if limit is not None and shown["used_bytes"] > limit:
        output.warning(f"{name} is over its quota: it keeps its data, and accepts no more")


def show(url: NodeUrl, name: Name, output: Output) -> Quota:
    """Show the storage in use, and the quota."""
    found = _usage(url, record_key(name))
    output.result(found, _table([found]))
    return found


def show_list(url: NodeUrl, output: Output) -> None:
    """List the quotas of everything that you administer."""
    found = [
        _usage(url, name)
        for name, record in records(url, entries=False).items()
        if "quota_bytes" in record
    ]
    output.result(found, _table(found) if found else "nothing that you administer has a quota")


def _bytes_of(size: str) -> int | None:
    if size == "none":
        return None
    found = _SIZE.fullmatch(size.lower())
    if not found:
        raise CommandError(
            f"{size!r} is not a size: use a value such as 500MiB, 10GB or none", Exit.USAGE
        )
    number, prefix, binary = found.groups()
    return int(
        Decimal(number) * (1024 if binary else 1000) ** ("kmgt".index(prefix) + 1 if prefix else 0)
    )


def _usage(url: str, key: str) -> Quota:
    path = f"/repos/{key}/quota" if "/" in key else f"/-/quotas/{key}"
    return get(url, path).require(f"cannot show the storage usage of {key}", Quota)


def _table(found: Sequence[Quota]) -> Table:
    rows = [
        (
            each["name"],
            size_text(each["used_bytes"]),
            "none" if each["quota_bytes"] is None else size_text(each["quota_bytes"]),
        )
        for each in found
    ]
    return table(("name", "used", "quota"), rows)
