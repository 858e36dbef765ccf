"""Parses another host's answer to a batch request of Git LFS."""

import re
import time
from datetime import datetime
from math import inf
from urllib.parse import unquote

import msgspec

from node.common.net.mirror_tokens import authorization
from node.protocol.model.lfs import LargeFile

MARGIN_S = 5.0
"""An address counts as expired this long before its time."""
MALFORMED = (msgspec.DecodeError, UnicodeError, RecursionError)

_FRAMING = ("content-length", "transfer-encoding", "host")
"""The HTTP client sets these headers."""
_CREDENTIALS = re.compile(
    r"\A(?P<scheme>https?://)(?P<user>[^/?#@:]*)(?::(?P<password>[^/?#@]*))?@"
)


class Action(msgspec.Struct):
    """A request that the host asks for."""

    href: str
    header: dict[str, str] | None = None
    expires_in: float | None = None
    expires_at: str | None = None

    @property
    def url(self) -> str:
        """The address without credentials. Azure DevOps puts a user name there."""
        return _CREDENTIALS.sub(r"\g<scheme>", self.href)

    @property
    def headers(self) -> dict[str, str]:
        given = (self.header or {}).items()
        headers = {name.title(): value for name, value in given if name.lower() not in _FRAMING}
        found = _CREDENTIALS.match(self.href)
        if found and found["password"]:
            basic = authorization(unquote(found["password"]), unquote(found["user"]))
            headers.setdefault("Authorization", basic)
        return headers

    @property
    def is_chunked(self) -> bool:
        given = {name.lower(): value.lower() for name, value in (self.header or {}).items()}
        return given.get("transfer-encoding") == "chunked"

    def left_s(self, age_s: float) -> float:
        """Returns how much longer the address is valid."""
        if self.expires_in:
            return self.expires_in - age_s
        try:
            expires_at = datetime.fromisoformat(self.expires_at or "").timestamp()
        except ValueError, OverflowError:
            return inf
        # Hosts that are written in Go send the year 1 for "never".
        return expires_at - time.time() if expires_at > 0 else inf


class Error(msgspec.Struct):
    message: str = ""


class _Object(msgspec.Struct):
    oid: str
    actions: dict[str, Action | None] | None = None
    error: Error | None = None


class _Answer(msgspec.Struct):
    objects: list[_Object]


class Batch:
    """An answer that has just arrived. The constructor raises one of ``MALFORMED``."""

    def __init__(self, body: bytes) -> None:
        self._objects = {each.oid: each for each in msgspec.json.decode(body, type=_Answer).objects}
        self._received_at = time.monotonic()

    def error(self, file: LargeFile) -> Error | None:
        return self._object(file).error

    def actions(self, file: LargeFile) -> dict[str, Action]:
        return {name: each for name, each in (self._object(file).actions or {}).items() if each}

    def has_expired(self, file: LargeFile, name: str) -> bool:
        action = self.actions(file).get(name)
        return action is not None and action.left_s(time.monotonic() - self._received_at) < MARGIN_S

    def _object(self, file: LargeFile) -> _Object:
        """Some hosts omit the files that they have."""
        return self._objects.get(file.sha256, _Object(file.sha256))


def object_of(file: LargeFile) -> dict[str, object]:
    return {"oid": file.sha256, "size": file.size_bytes}
