"""Reads REST request bodies. The size of a body is checked while it arrives, and the body is then
decoded strictly.

``smart_http`` reads git's streaming bodies, and ``connection`` checks HTTP framing. A REST body
must be one JSON object, in Unicode and with the stated media type. Unknown fields, duplicate fields
and NaN are refused. Deep nesting costs nothing, because msgspec decodes straight into the expected
type and stops at the first byte that does not fit.
"""

import asyncio
import json
import re
from collections.abc import Callable
from typing import Any

import msgspec
from starlette.requests import ClientDisconnect, Request

from api.problems import Problem, problem
from node.common.text.files import InvalidFile, decode
from node.config import Config

_UNICODE = re.compile(r"(charset=(us-ascii|utf-?8|utf-?(16|32)(-?[lb]e)?))?")


async def read_json[T](request: Request, shape: type[T], config: Config, bytes_max: int = 0) -> T:
    """Checks the media type, reads the body and decodes it.
    The default limit is ``json_bytes_max``. Raises ``Problem``."""
    check_media_type(request)
    body = await read_body(
        request, bytes_max=bytes_max or config.json_bytes_max, timeout_s=config.body_timeout_s
    )
    return decode_json(body, shape)


async def read_body(
    request: Request,
    *,
    bytes_max: int,
    timeout_s: float,
    arrived: Callable[[int], None] = lambda count: None,
) -> bytes:
    """Reads the whole body. ``arrived`` is called with the size of each chunk, and may raise to
    stop the read.

    Raises:
        Problem: 413 as soon as the body is known to be longer than ``bytes_max``, 408 after
            ``timeout_s``.
        ClientDisconnect: the client has disconnected.
    """
    declared = request.headers.get("content-length", "")
    if declared.isdecimal() and int(declared[:20]) > bytes_max:
        raise too_large(bytes_max)

    parts: list[bytes] = []
    size = 0
    try:
        async with asyncio.timeout(timeout_s):
            more = True
            while more:
                message = await request.receive()
                if message["type"] == "http.disconnect":
                    raise ClientDisconnect
                part = message.get("body", b"")
                parts.append(part)
                size += len(part)
                arrived(len(part))
                more = message.get("more_body", False)
                if size > bytes_max:
                    raise too_large(bytes_max)
    except TimeoutError as error:
        raise problem(
            "request-timeout", f"The request body did not arrive within {timeout_s:g} s."
        ) from error
    return b"".join(parts)


def too_large(bytes_max: int) -> Problem:
    return problem("body-too-large", f"The request body may be at most {bytes_max} bytes long.")


def check_media_type(request: Request) -> None:
    """Raises ``Problem`` (415) unless the body is declared to be plain JSON in Unicode."""
    media, _, parameters = request.headers.get("content-type", "").partition(";")
    charset = parameters.strip().lower().replace('"', "")
    if media.strip().lower() != "application/json" or not _UNICODE.fullmatch(charset):
        raise problem(
            "unsupported-media-type",
            "Send Content-Type: application/json, and a body in UTF-8.",
            headers={"Accept": "application/json"},
        )
    if request.headers.get("content-encoding", "identity").strip().lower() != "identity":
        detail = "Send the JSON body without Content-Encoding."
        raise problem("unsupported-media-type", detail, headers={"Accept-Encoding": "identity"})


def as_utf8(body: bytes) -> bytes:
    """Converts JSON to plain UTF-8. Editors and shells may save UTF-16 or add a byte order mark.
    Raises ``Problem``."""
    if body.isascii() and b"\0" not in body[:4]:
        return body
    try:
        return decode(body, "The request body").encode()
    except InvalidFile as error:
        raise problem("malformed-json", f"{error}.") from error


def decode_json[T](body: bytes, shape: type[T]) -> T:
    """Decodes into ``shape``, a flat ``msgspec.Struct`` that forbids unknown fields.

    Raises:
        Problem: 400 for invalid JSON, 422 for JSON of another shape.
    """
    body = as_utf8(body)
    try:
        decoded = msgspec.json.decode(body, type=shape)
        # If a field is given twice, msgspec takes the last value, but other parsers take the first.
        # Such a body is refused, so that the difference cannot be exploited.
        json.loads(body, object_pairs_hook=_refuse_twice)
    except msgspec.ValidationError as error:
        raise problem("invalid-request", f"The JSON body is not valid: {error}.") from error
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise problem("malformed-json", f"The body is not JSON: {error}.") from error
    return decoded


def _refuse_twice(pairs: list[tuple[str, Any]]) -> None:
    names = [name for name, _ in pairs]
    if len(set(names)) != len(names):
        raise problem("invalid-request", "The JSON body has a duplicate field.")
