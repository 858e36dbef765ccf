"""``gitquorum key add | list | remove``: the SSH keys of an account, and the deploy keys of a repository."""

import re
import sys
from collections.abc import Sequence
from contextlib import nullcontext
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

from node.access.protect import full_pattern
from node.access.ssh_keys import fingerprint_of_line, public_key
from node.command.access.records import change, record
from node.command.access.tokens import Holder, scope_of
from node.command.output import CommandError, Exit, Output, table
from node.common.text.files import decode, read_limited
from node.protocol.model.names import NameRefused, check_token_name


def read(file: Path) -> str:
    """Returns the public key in the file. Raises ``CommandError`` (USAGE); a private key never leaves this machine."""
    try:
        with nullcontext(sys.stdin.buffer) if str(file) == "-" else file.open("rb") as opened:
            return public_key(decode(read_limited(opened, "the file"), file, errors="replace"))
    except (FileNotFoundError, IsADirectoryError) as error:
        raise CommandError(f"there is no file {file}; to make a key: ssh-keygen -t ed25519", Exit.USAGE) from error
    except ValueError as error:
        raise CommandError(f"{file}: {error}", Exit.USAGE) from error


def name_of(file: Path) -> str:
    return re.sub(r"[^a-z0-9_-]+", "-", file.stem.lower()).strip("_-") or "ssh"


def add(
    url: str, holder: Holder, name: str, key: str, output: Output, *, may: str, days: int | None, refs: Sequence[str] = ()
) -> dict[str, Any]:
    """Adds a key. The same key may be added again under its name, to change its rights or expiry."""
    try:
        check_token_name(name)
    except NameRefused as error:
        raise CommandError(f"--name {name!r}: {str(error).replace('token', 'key')}", Exit.USAGE) from error
    held = record(url, holder.name)
    if name in held.get("tokens", {}):
        raise CommandError(f"{holder.name} has a token {name}, and a key cannot share its name: choose another --name")
    if held.get("keys", {}).get(name, {"key": key})["key"].split()[:2] != key.split():
        raise CommandError(
            f"{holder.name} has a key {name} already: choose another --name, or: gitquorum key remove {name}{holder.option}"
        )
    ends = days and (datetime.now(UTC).date() + timedelta(days=days)).isoformat()
    refs = list(map(full_pattern, refs))
    patch = {holder.name: {"keys": {name: {"key": key, "may": may, "ends": ends, "refs": refs or None}}}}
    change(url, patch, f"{holder.name} has no new key", check_with=f"gitquorum key list{holder.option}")
    result: dict[str, Any] = {
        "key": name,
        "holder": holder.name,
        "fingerprint": fingerprint_of_line(key),
        "may": may,
        "ends": ends,
    }
    does = f"may {may} {holder.name}" if "/" in holder.name else f"signs in as {holder.name}" + " to read" * (may == "read")
    if refs:
        result["refs"] = refs
        does += f", limited to {' '.join(refs)}"
    output.result(result, f"{name}: {result['fingerprint']} {does}, on every node" + (f", until {ends}" if ends else ""))
    return result


def show_list(url: str, holder: Holder, output: Output) -> list[dict[str, Any]]:
    found = [
        {"name": name, "fingerprint": fingerprint_of_line(key["key"]), "may": "write", "ends": None, "by": "", **key}
        for name, key in record(url, holder.name).get("keys", {}).items()
    ]
    rows = [(key["name"], key["fingerprint"], scope_of(key), key["ends"] or "never", key["by"]) for key in found]
    none = f"{holder.name} has no SSH keys; to add one: gitquorum key add ~/.ssh/id_ed25519.pub{holder.option}"
    output.result(found, table(("key", "fingerprint", "may", "expires", "added by"), rows) if found else none)
    return found


def remove(url: str, holder: Holder, name: str, output: Output) -> dict[str, Any]:
    check_with = f"gitquorum key list{holder.option}"
    if not change(url, {holder.name: {"keys": {name: None}}}, f"{holder.name}'s key {name} still works", check_with=check_with):
        raise CommandError(f"{holder.name} has no key {name}; see: {check_with}", Exit.NOT_FOUND)
    result = {"removed": f"{holder.name}/{name}"}
    output.result(result, f"{holder.name}'s key {name} is removed")
    return result
