"""Reads ``.gitmodules``, and finds the web address of each submodule.
The file is untrusted: any pusher can write it."""

import posixpath
import re
from collections.abc import Sequence
from contextlib import suppress
from typing import NamedTuple

from node.protocol.model.names import NameRefused, RepositoryName
from node.service.workers.charsets import text_of
from node.service.workers.git import Git, TooMuch, Unreadable

URL_LENGTH_MAX = 2000

_HOST = r"(?P<host>[a-z0-9.-]+|\[[0-9a-f:.]+\])"
_PATH = r"(?P<path>[\w.~%+@/-]*)"
_FLAGS = re.ASCII | re.IGNORECASE
_URL = re.compile(
    rf"(?P<scheme>https?|ssh|git)://(?:[^/\\?#@]*@)?{_HOST}(?::(?P<port>\d{{1,5}}))?(?:/{_PATH})?",
    _FLAGS,
)
_SCP_LIKE = re.compile(rf"(?:[\w.-]+@)?{_HOST}:(?!//)/?{_PATH}", _FLAGS)
_DEFAULT_PORTS = {"http": 80, "https": 443, "ssh": 22, "git": 9418}
_CREDENTIALS = re.compile(r"^(https?://)[^/]*@", re.IGNORECASE)


class Submodule(NamedTuple):
    name: str
    url: str

    @property
    def shown_url(self) -> str:
        """The URL with any password or token removed."""
        return _CREDENTIALS.sub(r"\1", self.url)[:URL_LENGTH_MAX]


class _Address(NamedTuple):
    scheme: str
    host: str
    port: int
    """The port, or 0 for the scheme's default."""
    path: str

    @property
    def server(self) -> tuple[str, str, int]:
        """The scheme, host and port.
        HTTPS counts as HTTP, because proxies commonly redirect HTTP to HTTPS."""
        return self.scheme.replace("https", "http"), self.host, self.port


def submodules_of(git: Git, top: str) -> dict[str, Submodule]:
    """Maps paths to the submodules of a commit or tree.
    Returns ``{}`` if .gitmodules is absent, malformed or too large."""
    try:
        output = git.output("config", "--no-includes", f"--blob={top}:.gitmodules", "--list", "-z")
    except Unreadable, TooMuch:
        return {}
    settings = dict(line.partition("\n")[::2] for line in text_of(output).split("\0"))
    return {
        path: Submodule(found[1], settings.get(f"submodule.{found[1]}.url", ""))
        for key, path in settings.items()
        if (found := re.fullmatch(r"submodule\.(.+)\.path", key))
    }


def repository_here(url: str, parent: str, own_urls: Sequence[str]) -> str:
    """Returns the ``owner/name`` if the URL points to this server, otherwise an empty string.
    ``parent`` is the superproject.

    The repository is not looked up, so the result reveals nothing about private repositories.
    """
    paths = [posixpath.normpath(f"{parent}/{url}")] if url.startswith(("./", "../")) else []
    address = _parse(url)
    if address:
        for own in filter(None, map(_parse, own_urls)):
            prefix = f"{own.path}/".lstrip("/")
            if own.server == address.server and address.path.startswith(prefix):
                paths.append(address.path.removeprefix(prefix))
    for path in paths:
        with suppress(NameRefused):
            return str(RepositoryName.parse(path.removesuffix(".git")))
    return ""


def page_elsewhere(url: str) -> str:
    """Returns the repository's HTTP or HTTPS address without credentials, or an empty string if
    none can be derived.

    On public hosts, a repository's web page has the same path as its SSH and ``git://`` URLs.
    """
    address = _parse(url)
    if not address:
        return ""
    if address.scheme.startswith("http"):
        port = f":{address.port}" if address.port else ""
        return f"{address.scheme}://{address.host}{port}/{address.path}"
    if "." in address.host and not address.port:
        return f"https://{address.host}/{address.path.removesuffix('.git')}"
    return ""


def _parse(url: str) -> _Address | None:
    if len(url) > URL_LENGTH_MAX:
        return None
    found = _URL.fullmatch(url) or _SCP_LIKE.fullmatch(url)
    if not found:
        return None
    parts = found.groupdict("")
    scheme = parts.get("scheme", "ssh").lower()
    port = int(parts.get("port") or 0)
    return _Address(
        scheme,
        parts["host"].lower(),
        0 if port == _DEFAULT_PORTS[scheme] else port,
        parts["path"].strip("/"),
    )
