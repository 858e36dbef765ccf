"""``gitquorum key add | list | remove``: the SSH keys of an account, and the deploy keys of a
repository."""

import re
import sys
from contextlib import nullcontext
from datetime import datetime, timedelta
from pathlib import Path
from typing import Annotated

import typer

from node.cli.client.errors import CommandError, Exit
from node.cli.client.records import Patch, change, change_record, record
from node.cli.client.rest import get, refuse
from node.cli.client.tokens import Holder
from node.cli.command.access.last_use import described, last_uses
from node.cli.command.access.tokens import Refs, whose
from node.cli.command.options import Confirm, From, NodeUrl
from node.cli.command.output import Output, table
from node.common.answers.nodes import Pulse
from node.common.answers.records import ShownKey, ShownRecord
from node.common.crypto.fingerprints import fingerprint_of_line
from node.common.text.files import decode, read_limited
from node.protocol.model.names import NameRefused, check_token_name
from node.records.access.credentials.ssh_keys import public_key
from node.records.access.descriptions import scope_of
from node.records.access.protection.protect import full_pattern

User = Annotated[
    str | None, typer.Option("--user", description="The key of another account.", metavar="NAME")
]
Repo = Annotated[
    str | None,
    typer.Option(
        "--repo",
        description="A deploy key, which works for this repository only.",
        metavar="OWNER/REPO",
    ),
]

File = Annotated[
    Path,
    typer.Argument(
        description=(
            "The public key's file, such as ~/.ssh/id_ed25519.pub. Use - for standard input."
        )
    ),
]


def read(file: File) -> str:
    """Returns the public key in the file.
    Any other content, such as a private key, raises ``CommandError`` (USAGE)."""
    try:
        with nullcontext(sys.stdin.buffer) if str(file) == "-" else file.open("rb") as opened:
            return public_key(decode(read_limited(opened, "the file"), file, errors="replace"))
    except (FileNotFoundError, IsADirectoryError) as error:
        raise CommandError(
            f"there is no file {file}; to generate a key, run: ssh-keygen -t ed25519", Exit.USAGE
        ) from error
    except ValueError as error:
        raise CommandError(f"{file}: {error}", Exit.USAGE) from error


def _holder(url: NodeUrl, user: User, repo: Repo) -> Holder:
    return whose(url, user, repo, "key")


KeyHolder = Annotated[Holder, From(_holder)]


def add(
    file: File,
    key: Annotated[str, From(read)],
    name: Annotated[
        str | None, typer.Option(description="Name of the key. Default: the name of the file.")
    ],
    url: NodeUrl,
    holder: KeyHolder,
    output: Output,
    *,
    read_only: Annotated[bool, typer.Option("--read", description="Read-only access.")] = False,
    days: Annotated[
        int | None,
        typer.Option(ge=1, le=36_500, description="Days until it expires. Default: never."),
    ] = None,
    refs: Refs = None,
) -> None:
    """Add a public key. It works on every node at once.

    Adding a key again under its name changes only the limits that you give."""
    name = name or re.sub(r"[^a-z0-9_-]+", "-", file.stem.lower()).strip("_-") or "ssh"
    try:
        check_token_name(name)
    except NameRefused as error:
        raise CommandError(
            f"--name {name!r}: {str(error).replace('token', 'key')}", Exit.USAGE
        ) from error
    ends = days and _last_day(url, days)
    patterns = list(map(full_pattern, refs or ()))
    entry: Patch = {}

    def patch_of(held: ShownRecord) -> Patch:
        if name in held.get("tokens", {}):
            raise CommandError(
                f"{holder.name} already has a token named {name}: choose another --name"
            )
        same_name = held.get("keys", {}).get(name)
        if same_name and same_name["key"].split()[:2] != key.split():
            advice = f"choose another --name, or run: gitquorum key remove {name}{holder.option}"
            raise CommandError(f"{holder.name} has a key {name} already: {advice}")
        old = same_name or ShownKey(key=key)
        entry.update(
            key=key,
            may="read" if read_only else old.get("may", "write"),
            ends=ends or old.get("ends"),
            refs=patterns or (None if read_only else old.get("refs")),
        )
        return {"keys": {name: entry}}

    failed = f"{holder.name} has no new key"
    check_with = f"gitquorum key list{holder.option}"
    change_record(
        url, holder.name, lambda: record(url, holder.name), patch_of, failed, check_with=check_with
    )
    may = entry["may"]
    ends = entry["ends"]
    refs = entry["refs"]
    result: dict[str, object] = {
        "key": name,
        "holder": holder.name,
        "fingerprint": fingerprint_of_line(key),
        "may": may,
        "ends": ends,
    }
    if "/" in holder.name:
        does = f"may {may} {holder.name}"
    elif may == "read":
        does = f"signs in as {holder.name} to read"
    else:
        does = f"signs in as {holder.name}"
    if refs:
        result["refs"] = refs
        does += f", limited to {' '.join(refs)}"
    output.result(
        result,
        f"{name}: {result['fingerprint']} {does}, on every node"
        + (f", until {ends}" if ends else ""),
    )


def show_list(url: NodeUrl, holder: KeyHolder, output: Output) -> None:
    """List keys, with their fingerprints and the day of their last use."""
    keys = record(url, holder.name, entries=False).get("keys", {})
    uses = last_uses(url, holder.name, keys, output)
    prints = {name: fingerprint_of_line(key["key"]) for name, key in keys.items()}
    found = [
        {
            "name": name,
            "fingerprint": prints[name],
            "may": "write",
            "ends": None,
            "by": "",
            **key,
            **uses[name],
        }
        for name, key in keys.items()
    ]
    rows = [
        (
            name,
            prints[name],
            scope_of(key),
            key.get("ends") or "never",
            described(uses[name]),
            key.get("by"),
        )
        for name, key in keys.items()
    ]
    none = (
        f"{holder.name} has no SSH keys; to add one: "
        f"gitquorum key add ~/.ssh/id_ed25519.pub{holder.option}"
    )
    columns = ("key", "fingerprint", "may", "expires", "last used", "added by")
    output.result(found, table(columns, rows) if found else none)


def remove(
    url: NodeUrl,
    holder: KeyHolder,
    name: Annotated[str, typer.Argument(description="Name of the key.", metavar="NAME")],
    output: Output,
    confirm: Confirm,
) -> None:
    """Remove a key immediately, even for open connections."""
    confirm(f"Remove the SSH key {name} of {holder.name}?")
    check_with = f"gitquorum key list{holder.option}"
    answer = change(
        url,
        {holder.name: {"keys": {name: None}}},
        f"{holder.name}'s key {name} still works",
        check_with=check_with,
    )
    if not answer.get("changed"):
        raise CommandError(f"{holder.name} has no key {name}; see: {check_with}", Exit.NOT_FOUND)
    output.result({"removed": f"{holder.name}/{name}"}, f"{holder.name}'s key {name} is removed")


def _last_day(url: str, days: int) -> str:
    """Counts from the cluster's earliest time, because this machine's clock may be wrong."""
    answer = get(url, "/health")
    if answer.status != 200:
        raise refuse(answer, "no key was added")
    time = answer.body_as(Pulse)["time"]
    if time:
        earliest, latest = (
            datetime.fromisoformat(bound).date() for bound in (time["earliest"], time["latest"])
        )
        ends = earliest + timedelta(days=days)
        if ends >= latest:
            return ends.isoformat()
    raise CommandError(
        "no key was added: too few of the nodes' clocks answer and agree; "
        "an operator can run gitquorum doctor"
    )
