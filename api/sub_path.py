"""Serves a ``public_url`` with a path, such as ``https://example.org/git``.

Links and redirects always include this path prefix. Requests may omit it: proxies usually strip it,
and peers never send it. If the prefix is also the name of an owner or of a REST route, requests are
ambiguous. The proxy must then strip the prefix, and send ``X-Forwarded-Prefix``.
"""

from functools import lru_cache
from http import HTTPStatus
from typing import Self
from urllib.parse import quote, unquote, urlsplit

from starlette.datastructures import MutableHeaders
from starlette.types import Message, Scope, Send

from api.addresses import REST_ROOTS
from node.config import Config
from node.records.access.records import SYSTEM
from node.service.facade import Service

_ROUTES = REST_ROOTS | {"-"}


def root_of(config: Config) -> str:
    """The percent-encoded path of ``public_url``, without a trailing slash."""
    return _path_of(config.public_url or "")


@lru_cache(maxsize=8)
def _path_of(url: str) -> str:
    return "".join(f"/{quote(unquote(part))}" for part in urlsplit(url).path.split("/") if part)


class SubPath:
    def __init__(self, root: str, service: Service) -> None:
        self.root = root
        self._parts = unquote(root).split("/")
        self._service = service

    @classmethod
    def of(cls, config: Config, service: Service) -> Self | None:
        root = root_of(config)
        return cls(root, service) if root else None

    def adapt(self, scope: Scope, send: Send) -> Send:
        """Strips the prefix from the request.
        The returned ``send`` adds the prefix to REST links; pages already include it."""
        if self._parts[1] in _ROUTES:
            return send
        parts = scope["path"].split("/")
        count = len(self._parts)
        if parts[:count] == self._parts and not self._is_owner(
            scope, "".join(parts[count : count + 1])
        ):
            # raw_path keeps the prefix; it is used only to check escapes.
            scope["path"] = "/" + "/".join(parts[count:])

        async def with_root(message: Message) -> None:
            if message["type"] == "http.response.start":
                headers = MutableHeaders(scope=message)
                if "link" in headers:
                    headers["link"] = headers["link"].replace("</", f"<{self.root}/")
                if message["status"] == HTTPStatus.ACCEPTED and "location" in headers:
                    headers["location"] = self.root + headers["location"]
            await send(message)

        return with_root

    def _is_owner(self, scope: Scope, following: str) -> bool:
        """Whether the path's apparent prefix is really an owner's name.
        If so, a proxy has already stripped the prefix."""
        owner = self._parts[1].lower()
        if following in _ROUTES:
            return False
        if following.endswith(".git") or any(
            name == b"x-forwarded-prefix" for name, _ in scope["headers"]
        ):
            return True
        return owner != SYSTEM and owner in self._service.access.state.records
