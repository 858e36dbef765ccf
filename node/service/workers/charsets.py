"""Decodes files in the encoding that chardet detects.

Undecodable bytes are kept, and ``visible`` shows them as escapes. Paths are never transcoded: links
need their exact bytes.
"""

import codecs
import re

lazy import chardet  # its models take 30 MB, which a node's own process never needs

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
    UTF_8: "utf-8",
    **{f"windows-{number}": f"cp{number}" for number in (874, *range(1250, 1259))},
    **{f"ISO-8859-{number}": f"iso8859-{number}" for number in (2, 4, 5, 6, 7, 8, 13)},
    "IBM866": "cp866",
    "KOI8-R": "koi8-r",
    "KOI8-U": "koi8-u",
    "Shift_JIS": "cp932",
    "EUC-JP": "euc_jis_2004",
    "ISO-2022-JP": "iso2022_jp_2",
    "EUC-KR": "cp949",
    "GBK": "gb18030",
    "Big5": "big5hkscs",
}
"""The encodings that can be detected: the name that browsers use for each, and its Python codec."""
_WESTERN = "windows-1252"
_ISO_2022 = b"\x1b$"
"""Switches to a Japanese character set, in a file that is otherwise ASCII."""
_NAMES = {codec: name for name, codec in _CODECS.items()}
_DETECTED = ("ascii", "utf-8-sig", *_NAMES)


def decode(raw: bytes, charset: str = "") -> str:
    """Decodes a file, and strips its byte order mark."""
    charset = charset or charset_of(raw)
    codec = codec_of(charset)
    try:
        return raw.decode(codec, "surrogateescape").removeprefix("\ufeff")
    except UnicodeDecodeError:  # surrogateescape can only represent bytes above 127
        return raw.decode(codec, "backslashreplace").removeprefix("\ufeff")


def codec_of(charset: str) -> str:
    return _CODECS.get(charset, charset)


def charset_of(raw: bytes) -> str:
    """Detects the encoding, and returns the name that browsers use for it.
    UTF-8 with a few stray bytes stays UTF-8, although it may happen to be valid Korean."""
    if _ISO_2022 not in raw and _is_mostly_utf_8(raw):
        return wide_charset(raw) or UTF_8
    # Otherwise, the code of a source file would outweigh the language of its comments.
    lines = (line for line in raw.split(b"\n") if not line.isascii() or b"\x1b" in line)
    found = chardet.detect(b"\n".join(lines), include_encodings=_DETECTED, compat_names=False)
    return wide_charset(raw) or _NAMES.get(found["encoding"] or "", UTF_8)


def decode_field(raw: bytes) -> str:
    """Decodes a name, a message or a line of git's output. No page names its encoding, and it is
    too short for a reliable detection, so UTF-8 with a few stray bytes stays UTF-8."""
    return decode(raw, UTF_8 if _is_mostly_utf_8(raw) else "")


def saved_charset(raw: bytes) -> str:
    """Returns the encoding in which new text is added to a file. A few bytes often fit several
    encodings, and the most common one is then taken."""
    if wide := wide_charset(raw):
        return wide
    if raw.startswith(codecs.BOM_UTF8) or (_is_mostly_utf_8(raw) and _ISO_2022 not in raw):
        return UTF_8
    detected = charset_of(raw)
    if detected == UTF_8:
        return UTF_8 if _is_mostly_utf_8(raw) else _WESTERN
    return _WESTERN if decode(raw, detected) == decode(raw, _WESTERN) else detected


def _is_mostly_utf_8(raw: bytes) -> bool:
    valid = raw.decode(errors="ignore")
    stray = len(raw) - len(valid.encode())
    return not stray or 2 * stray <= len(valid) - len(valid.encode("ascii", "ignore"))


def diff_charset(raw: bytes) -> str:
    """Returns the encoding in which a diff shows a file.
    It is never a guess, which could hide a change from a reviewer."""
    return wide_charset(raw) or UTF_8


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
