"""The proxy between a command and a remote cluster.

A command uses only the proxy that ``login --proxy`` has saved. It ignores ``HTTPS_PROXY``, because
that is often set on machines that reach their cluster directly. git does follow such variables, so
it is told to reach a local cluster directly.
"""

from base64 import b64encode
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from urllib.parse import unquote, urlsplit
lazy from urllib.request import getproxies  # slow to import, and rarely needed

from node.cli.client import store
from node.cli.client.connection.urls import is_loopback
from node.cli.client.errors import CommandError, Exit
from node.common.text.hosts import url_host
from node.common.text.shell import command_line

PORT = 80


@dataclass(frozen=True, slots=True)
class Proxy:
    """An HTTP proxy. As a string it has no password, so it can be printed."""

    host: str
    port: int
    user_info: str = field(default="", repr=False)
    """``USER:PASSWORD``, percent-encoded."""

    @classmethod
    def parse(cls, text: str) -> Proxy:
        """Raises ``CommandError``, which does not quote ``text``."""
        text = text.strip()
        with suppress(ValueError):
            parts = urlsplit(text if "://" in text else f"http://{text}")
            host = (parts.hostname or "").encode("idna").decode()
            is_one_word = text.isprintable() and " " not in text
            has_only_address = not (parts.path.strip("/") or parts.query or parts.fragment)
            if parts.scheme == "http" and host and is_one_word and has_only_address:
                return cls(host, parts.port or PORT, parts.netloc.rpartition("@")[0])
        raise CommandError(
            "a proxy must have the form http://HOST:PORT or http://USER:PASSWORD@HOST:PORT",
            Exit.USAGE,
        )

    def __str__(self) -> str:
        return f"http://{url_host(self.host, self.port)}"

    @property
    def with_password(self) -> str:
        return str(self).replace("//", f"//{self.user_info}@", 1) if self.user_info else str(self)

    @property
    def headers(self) -> dict[str, str]:
        if not self.user_info:
            return {}
        user, _, password = self.user_info.partition(":")
        pair = f"{unquote(user)}:{unquote(password)}"
        return {"Proxy-Authorization": f"Basic {b64encode(pair.encode()).decode()}"}


_chosen: list[Proxy | None] = []


@contextmanager
def using(proxy: Proxy | None) -> Iterator[None]:
    """Reaches every node in this way, including those that have no saved login."""
    _chosen.append(proxy)
    try:
        yield
    finally:
        _chosen.pop()


def proxy_for(url: str) -> Proxy | None:
    if _chosen:
        return _chosen[-1]
    try:
        login = store.find(url)
    except CommandError:  # a command that needs the login reports the damage
        return None
    return Proxy.parse(login.proxy) if login and login.proxy else None


def git_settings(url: str) -> list[tuple[str, str]]:
    """Returns the settings with which git reaches a node as this command does."""
    proxy = proxy_for(url) if url else None
    if proxy:
        return [(f"http.{url}.proxy", proxy.with_password)]
    return [(f"http.{url}.proxy", "")] if is_loopback(url) else []


def of_system(url: str) -> Proxy | None:
    """Returns the proxy that the environment names, or the settings of Windows or macOS."""
    named = getproxies()
    with suppress(CommandError):
        return Proxy.parse(named.get(urlsplit(url).scheme) or named.get("all", ""))
    return None


def advice(*urls: str, always: bool = False) -> str:
    """Returns the end of a message about nodes that cannot be reached directly.
    It is empty if this machine names no proxy, unless ``always`` is set."""
    named = of_system(urls[0])
    if is_loopback(urls[0]) or proxy_for(urls[0]) or not (named or always):
        return ""
    plaintext = ["--plaintext"] if any(url.startswith("http:") for url in urls) else []
    words = [*urls, *plaintext, "--proxy", named or "http://HOST:PORT"]
    return f"; if this network needs a proxy, run: gitquorum login {command_line(words)}"
