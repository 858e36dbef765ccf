"""The file with the first token of each new account, which the admin hands out.

A token is on the disk before the cluster learns its hash, so an interruption loses none. The file
only grows, and a repeated run uses the tokens that are in it.
"""

import os
import re
import secrets
import sys
from collections.abc import Mapping
from pathlib import Path

from node.cli.client.errors import CommandError
from node.cli.importing.people.roster import Person
from node.common.platform.users import user_id
from node.common.text.files import InvalidFile, decode, read_limited
from node.records.access.addresses import is_address
from node.records.access.credentials.tokens import RANDOM_BYTES, new_secret
from node.storage.files import fsync
from node.storage.gitignore import ignore_file

BYTES_MAX = 32 * 1024**2

_HEADER = "account,email,token,source_id\n"
_ROW = re.compile(r"^([^,\n]+),[^,\n]*,(gqt_[\w-]{32}),(\d+)\n", re.MULTILINE | re.ASCII)
_NO_FOLLOW = getattr(os, "O_NOFOLLOW", 0)


def tokens_file_of(plan: Path) -> Path:
    return plan.with_name(f"{plan.stem}.tokens.csv")


def saved_tokens(path: Path, people: Mapping[str, Person]) -> dict[str, str]:
    """Returns a secret for each of these accounts. Raises ``CommandError``."""
    try:
        ignore_file(path)
        with open(path, "a+b", opener=_open_private) as file:
            file.seek(0)
            content = read_limited(file, path, BYTES_MAX)
            if b"\0" in content:
                raise InvalidFile(f"{path} is not in UTF-8; move it away")
            text = decode(content, path, errors="replace")
            known = {(name, number): token for name, token, number in _ROW.findall(text)}
            tokens = {}
            rows = [] if text.endswith("\n") else ["\n" if text else _HEADER]
            for name, person in people.items():
                tokens[name] = known.get((name, str(person.id)), "")
                if not tokens[name]:
                    tokens[name] = new_secret(secrets.token_bytes(RANDOM_BYTES))
                    rows.append(f"{name},{_address(person)},{tokens[name]},{person.id}\n")
            file.write("".join(rows).encode())
            file.flush()
            os.fsync(file.fileno())
        fsync(path.parent)
    except (OSError, InvalidFile) as error:
        raise CommandError(f"the new accounts' tokens cannot be saved: {error}") from error
    return tokens


def _open_private(path: str, flags: int) -> int:
    descriptor = os.open(path, flags | _NO_FOLLOW, 0o600)
    if sys.platform == "win32":
        return descriptor
    if os.fstat(descriptor).st_uid != user_id():
        os.close(descriptor)
        raise CommandError(f"{path} belongs to another user; move it away")
    os.fchmod(descriptor, 0o600)
    return descriptor


def _address(person: Person) -> str:
    """A spreadsheet would take an address that begins with ``=`` for a formula."""
    return person.email if is_address(person.email) and person.email[0].isalnum() else ""
