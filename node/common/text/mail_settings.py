"""Reads the settings ``smtp_url`` and ``mail_from``. No error quotes the URL, which may hold a
password."""

import re
from dataclasses import dataclass, field
from email.headerregistry import Address
from typing import Literal
from urllib.parse import unquote

from node.common.text.hosts import canonical_host, is_loopback_host, url_host

_URL = re.compile(
    # The login ends at the last @, so a provider's password can be pasted as it is.
    r"(?P<scheme>smtps?)://(?:(?P<user>[^:]+):(?P<password>.+)@)?"
    r"(?P<host>[\w-]{1,63}(?:\.[\w-]{1,63})*|\[[0-9A-Fa-f:.]+\])(?::(?P<port>[0-9]{1,5}))?"
    r"/?(?P<plain>\?tls=off)?",
    re.ASCII,
)
_ADDRESS = r"[\w!#$%&'*+/=?^`{|}~-]+(?:\.[\w!#$%&'*+/=?^`{|}~-]+)*@[\w-]+(?:\.[\w-]+)*"
_SENDER = re.compile(rf"(?:(?P<name>[^<>]*)<)?(?P<address>{_ADDRESS})(?(name)>)", re.ASCII)


@dataclass(frozen=True, slots=True)
class SmtpUrl:
    """A mail server, and how to reach it."""

    host: str
    port: int
    tls: Literal["implicit", "starttls", "off"]
    user: str = ""
    password: str = field(default="", repr=False)

    @property
    def shown(self) -> str:
        """The URL without its login."""
        scheme = "smtps" if self.tls == "implicit" else "smtp"
        return f"{scheme}://{url_host(self.host, self.port)}"


def parse_smtp_url(url: str) -> SmtpUrl:
    """TLS is required, except on loopback without a login, or with ``?tls=off``.
    Raises ``ValueError``."""
    found = _URL.fullmatch(url)
    if found is None or not 0 < int(found["port"] or 1) < 65_536:
        raise ValueError(
            "write the URL as smtp://USER:PASSWORD@HOST:587 (STARTTLS) or "
            "smtps://USER:PASSWORD@HOST:465 (TLS); the login and the port are optional"
        )
    host = canonical_host(found["host"].lower())
    user = unquote(found["user"] or "")
    password = unquote(found["password"] or "")
    is_local = is_loopback_host(host)
    if found["scheme"] == "smtps":
        if found["plain"]:
            raise ValueError("smtps:// always uses TLS: remove ?tls=off")
        return SmtpUrl(host, int(found["port"] or 465), "implicit", user, password)
    if found["plain"] and user and not is_local:
        raise ValueError("the password would cross the network in clear: remove ?tls=off")
    if found["plain"] or (is_local and not user):
        return SmtpUrl(host, int(found["port"] or 25), "off", user, password)
    return SmtpUrl(host, int(found["port"] or 587), "starttls", user, password)


def parse_sender(text: str) -> Address:
    """Raises ``ValueError``."""
    found = _SENDER.fullmatch(text.strip())
    if found is None or not text.isprintable():
        raise ValueError(
            f"{text!r} is not an address like git@example.org or Git <git@example.org>"
        )
    name = (found["name"] or "").strip().strip('"')
    return Address(name, addr_spec=found["address"])
