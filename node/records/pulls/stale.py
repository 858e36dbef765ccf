"""Refuses an edit of a text that has changed since its editor read it."""

from collections.abc import Mapping
from hashlib import sha256

from node.common.ports.errors import EditRefused


def fingerprint(text: str) -> str:
    """A browser sends a text back with its own kind of line break."""
    lines = text.replace("\r\n", "\n").replace("\r", "\n")
    return sha256(lines.encode(errors="replace")).hexdigest()[:16]


def check_seen(seen: Mapping[str, str], present: Mapping[str, str], new: Mapping[str, str]) -> None:
    """``seen`` has the fingerprints of the fields that the editor wants to replace.
    Raises ``EditRefused`` if one of them has changed, unless it has the new value already."""
    for name, shown in seen.items():
        if fingerprint(present[name]) not in (shown, fingerprint(new[name])):
            raise EditRefused("another edit was saved after you had begun yours")


def check_text_seen(seen: str | None, present: str, new: str) -> None:
    """Like ``check_seen``, for the text of a comment or a review. ``None`` replaces any text."""
    if seen is not None:
        check_seen({"body": seen}, {"body": present}, {"body": new})
