"""Decodes text of unknown encoding, using its byte order mark, UTF-8, or the guess of chardet.

Undecodable bytes are kept, and ``visible`` shows them as escapes. Paths are never transcoded: links
need their exact bytes.
"""

import codecs
import re
from contextlib import suppress

SNIFF_BYTES = 8000
"""Git calls a file binary if it has a NUL within this many bytes."""
SAMPLE_BYTES = 64 * 1024
UTF_8 = "UTF-8"

INVISIBLE = re.compile(
    "[\x00-\x08\x0b-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069\ud800-\udfff]"
)
_JOINER = "[\u200c\u200d\ufe00-\ufe0f]"
_WITHOUT_GLYPH = re.compile(
    "[\xad\u034f\u115f\u1160\u17b4\u17b5\u180e\u200b\u2060-\u2065\u206a-\u206f\u3164\uffa0"
    "\U000e0000-\U000e0fff]|(?<!^)\ufeff"
    # Some scripts and emoji need one or two joiners, but only a keycap needs one after ASCII.
    f"|{_JOINER}{{3,}}|(?<![^\x00-\x7f]){_JOINER}+(?!\u20e3)"
)
_WIDE = {
    codecs.BOM_UTF32_LE: "UTF-32LE",
    codecs.BOM_UTF32_BE: "UTF-32BE",
    codecs.BOM_UTF16_LE: "UTF-16LE",
    codecs.BOM_UTF16_BE: "UTF-16BE",
}
_CODECS = {
    **{f"windows-{number}": f"cp{number}" for number in (874, *range(1250, 1259))},
    **{f"ISO-8859-{number}": f"iso8859-{number}" for number in (2, 4, 5, 6, 7, 8, 13)},
    "IBM866": "cp866",
    "KOI8-R": "koi8-r",
    "KOI8-U": "koi8-u",
    "Shift_JIS": "cp932",
    "EUC-JP": "euc_jis_2004",
    "EUC-KR": "cp949",
    "GBK": "gb18030",
    "Big5": "big5hkscs",
}
"""The legacy encodings that can be detected: the name that browsers use for each, and its Python
codec."""
_NAMES = {codec: name for name, codec in _CODECS.items()}
_CONTROLS = bytes([*range(0x09), *range(0x0E, 0x20)])
"""chardet takes a text with a few of these bytes, such as a colored log, for binary data."""


def decode(raw: bytes, charset: str = "") -> str:
    """Decodes the text, and strips its byte order mark."""
    charset = charset or charset_of(raw)
    codec = _CODECS.get(charset, charset)
    try:
        return raw.decode(codec, "surrogateescape").removeprefix("\ufeff")
    except UnicodeDecodeError:  # surrogateescape can only represent bytes above 127
        return raw.decode(codec, "backslashreplace").removeprefix("\ufeff")


def charset_of(raw: bytes) -> str:
    """Detects the encoding, and returns the name that browsers use for it."""
    wide = wide_charset(raw)
    if wide:
        return wide
    if raw.isascii() and b"\x1b$" in raw:
        with suppress(UnicodeDecodeError):
            raw.decode("ISO-2022-JP")
            return "ISO-2022-JP"
    if raw.startswith(codecs.BOM_UTF8) or _is_mostly_utf_8(raw):
        return UTF_8
    return _guess(sample(b"".join(line + b"\n" for line in raw.split(b"\n") if not line.isascii())))


def _guess(raw: bytes) -> str:
    from chardet import detect  # its models take 30 MB, which most workers never need

    found = detect(raw.translate(None, _CONTROLS), include_encodings=_NAMES, compat_names=False)
    return _NAMES.get(found["encoding"] or "", "windows-1252")


def sample(raw: bytes) -> bytes:
    """Returns the start of a text, cut at a character boundary if possible.
    Half a character would mislead the detector."""
    head = raw[:SAMPLE_BYTES]
    return head if len(head) < SAMPLE_BYTES else head[: max(map(head.rfind, b"\n ,")) + 1] or head


def wide_charset(raw: bytes) -> str:
    """Returns the name of the encoding if the text has a UTF-16 or UTF-32 byte order mark, and
    otherwise an empty string."""
    charset = next((name for mark, name in _WIDE.items() if raw.startswith(mark)), "")
    return charset if charset and "\0" not in raw[:SNIFF_BYTES].decode(charset, "replace") else ""


def is_binary(raw: bytes) -> bool:
    return b"\0" in raw[:SNIFF_BYTES] and not wide_charset(raw)


def text_of(raw: bytes) -> str:
    """Decodes UTF-8. Invalid bytes are kept, and ``visible`` shows them as escapes."""
    return raw.decode("utf-8", "surrogateescape")


def visible(text: str) -> str:
    """Escapes control characters, bidi controls, and bytes that are not UTF-8."""
    return INVISIBLE.sub(_escaped, text)


def revealed(text: str) -> str:
    """Escapes characters that browsers do not draw, so that they cannot hide in code or names."""
    if text.isascii():
        return text
    return _WITHOUT_GLYPH.sub(lambda found: found[0].encode("unicode_escape").decode(), text)


def _escaped(found: re.Match[str]) -> str:
    code = ord(found[0])
    return f"\\x{code & 0xFF:02x}" if code < 0x100 or 0xDC80 <= code <= 0xDCFF else f"\\u{code:04x}"


def _is_mostly_utf_8(raw: bytes) -> bool:
    """Whether the text is UTF-8, apart from a few stray bytes.
    Other encodings rarely form valid UTF-8 by chance."""
    text = raw.decode(errors="ignore")
    invalid = len(raw) - len(text.encode())
    valid = len(text) - len(text.encode("ascii", "ignore"))
    return valid >= 4 * invalid
