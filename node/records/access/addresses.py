"""The syntax of a mail address, and the request of an account to confirm one."""

import re
from typing import Annotated

import msgspec

LENGTH_MAX = 254

_ATOM = r"[A-Za-z0-9#$&'*+/=?^_`{|}~-]+"
_LABEL = r"[A-Za-z0-9](?:[A-Za-z0-9-]{0,61}[A-Za-z0-9])?"
_ADDRESS = re.compile(rf"(?!-){_ATOM}(?:\.{_ATOM})*@{_LABEL}(?:\.{_LABEL})*")
"""The unquoted form of RFC 5321, without ``%`` and ``!``, by which relays route to other hosts."""


def is_address(text: str) -> bool:
    # In a header, "=?" would begin an encoded word, which can stand for any other address.
    return len(text) <= LENGTH_MAX and "=?" not in text and bool(_ADDRESS.fullmatch(text))


def check_address(text: str) -> str:
    """Raises ``ValueError`` unless the text is one plain address."""
    if not is_address(text):
        raise ValueError(
            "the mail address is not valid: give one address in ASCII and without a name, "
            "such as ada@example.org"
        )
    return text


def placeholder_address(login: str) -> str:
    """Returns the address in the commits of a client that has chosen none."""
    return f"{login}@gitquorum.invalid"


class Confirmation(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """An address that an account has asked for. It counts once the account has followed the link
    that was sent there."""

    email: str
    sha256: Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{64}\Z")]
    """The hash of the secret in the link."""
    ends_s: int

    def __post_init__(self) -> None:
        check_address(self.email)
