"""Turns a file into the text that a search reads, which is the text that the file's page shows."""

import codecs

from node.service.workers.charsets import decode, is_binary, wide_charset

SEARCHED_BYTES_MAX = 1024**2
"""The index leaves out a larger file, as a file's page does."""


def searchable(raw: bytes) -> bytes | None:
    """Returns valid UTF-8 without a byte order mark, whose lines end with LF, or ``None`` for a
    binary file. A byte that cannot be decoded becomes U+FFFD."""
    if is_binary(raw):
        return None
    if _is_utf_8(raw):
        text = raw.removeprefix(codecs.BOM_UTF8)
    else:
        kept = decode(raw, wide_charset(raw)).encode(errors="surrogateescape")
        text = kept.decode(errors="replace").encode()
    return text.replace(b"\r\n", b"\n") if b"\r" in text else text


def _is_utf_8(raw: bytes) -> bool:
    """Spares most files the slow detection. ISO-2022-JP is ASCII with escape sequences."""
    if b"\x1b" in raw:
        return False
    try:
        return raw.isascii() or bool(raw.decode())
    except UnicodeDecodeError:
        return False
