"""Finds the signatures of commits and tags where git does. It does not verify them."""

import re

from node.protocol.model.object_format import ObjectFormat

COMMIT_HEADERS = {ObjectFormat.SHA1: "gpgsig", ObjectFormat.SHA256: "gpgsig-sha256"}
"""The header that has a commit's signature. Git ignores the header of the other format."""

_BEGINNING = re.compile(
    r"^-----BEGIN (?:PGP SIGNATURE|PGP MESSAGE|SSH SIGNATURE|SIGNED MESSAGE)-----$", re.MULTILINE
)


def split_tag_message(text: str) -> tuple[str, str]:
    """Returns a tag's message, and the signature that follows it in either object format."""
    signed_at = max((found.start() for found in _BEGINNING.finditer(text)), default=len(text))
    return text[:signed_at], text[signed_at:]
