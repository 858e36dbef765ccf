"""The alert receiver: parses ``--alert-to`` and ``--smtp``, and renders them as the last lines of
``alertmanager.yml``."""

import json
import re
from contextlib import suppress
from dataclasses import dataclass, field
from urllib.parse import urlsplit

from node.cli.client.errors import CommandError, Exit
from node.common.text.hosts import is_loopback_host

PASSWORD_VARIABLE = "GITQUORUM_SMTP_PASSWORD"
"""The password comes from the environment, because every user of the machine can read a command
line."""

_ADDRESS = re.compile(r"[\w.+-]+@[\w.-]+", re.ASCII)
_SERVER = re.compile(
    r"(?:(?P<user>\S+)@)?(?P<host>[\w.-]+|\[[0-9A-Fa-f:.]+\]):(?P<port>\d{1,5})", re.ASCII
)
_DELIVERS = re.compile(r"""\w_configs["']?\s*:(?!\s*(\[\s*]|null\b|~))""")
_WATCHDOG = re.compile(r"""\bname["']?\s*:\s*["']?watchdog(?![\w.-])""")


@dataclass(frozen=True, slots=True)
class Receiver:
    kind: str
    """Alertmanager's name for the kind of receiver: ``webhook`` or ``email``."""
    host: str
    """The host that Alertmanager connects to."""
    settings: dict[str, str | bool] = field(repr=False)

    @property
    def lines(self) -> str:
        settings = "".join(
            f"        {name}: {json.dumps(value, ensure_ascii=False)}\n"
            for name, value in self.settings.items()
        )
        return f"    {self.kind}_configs:\n      - send_resolved: true\n{settings}"

    @property
    def is_local(self) -> bool:
        return is_loopback_host(self.host)


def receiver_of(to: str | None, smtp: str | None, password: str | None) -> Receiver | None:
    """Raises ``CommandError`` (USAGE) with the expected format if an option is invalid."""
    if to is not None and _ADDRESS.fullmatch(to):
        return _mail(to, smtp, password)
    if smtp is not None:
        raise CommandError("--smtp needs an e-mail address: --alert-to ops@example.org", Exit.USAGE)
    return None if to is None else _webhook(to)


def names_a_receiver(alertmanager_yml: str) -> bool:
    """Whether any receiver other than the watchdog has a delivery method configured.

    A node has no YAML parser. This accepts keys in any order, quoted keys and flow style, but does
    not follow aliases."""
    text = re.sub(r"(?m)(^|\s)#.*", "", alertmanager_yml)
    entries = _list_items([*re.split(r"""(?<![\w-])receivers["']?\s*:""", text, maxsplit=1), ""][1])
    return any(_DELIVERS.search(entry) and not _WATCHDOG.search(entry) for entry in entries)


def _list_items(text: str) -> list[str]:
    """Splits the YAML list of mappings with which ``text`` begins."""
    if first := re.match(r"\s*\n( *)-\s", text):
        return re.split(rf"(?m)^{first[1]}-\s", text)
    items = [""]
    depth = 0
    for part in re.split(r"([{}])", text):
        depth += (part == "{") - (part == "}")
        items[-1] += part
        if part == "}" and not depth:
            items.append("")
    return items


def _webhook(url: str) -> Receiver:
    with suppress(ValueError):
        parts = urlsplit(url)
        if (
            parts.scheme in ("http", "https")
            and parts.hostname
            and parts.port != 0
            and re.fullmatch(r"[!-~]+", url)
        ):
            return Receiver("webhook", parts.hostname, {"url": url})
    raise CommandError(
        "--alert-to takes a URL like https://example.org/alerts, or an e-mail address", Exit.USAGE
    )


def _mail(address: str, smtp: str | None, password: str | None) -> Receiver:
    server = _SERVER.fullmatch(smtp or "")
    if server is None or not 0 < int(server["port"]) < 65_536 or ":" in (server["user"] or ""):
        raise CommandError(
            "alerts by e-mail need a mail server: --smtp HOST:PORT, or --smtp USER@HOST:PORT",
            Exit.USAGE,
        )
    user = server["user"]
    host = server["host"]
    settings: dict[str, str | bool] = {
        "to": address,
        "from": user if user and _ADDRESS.fullmatch(user) else address,
        "smarthost": f"{host}:{server['port']}",
        # In Alertmanager, ``require_tls`` means STARTTLS. STARTTLS fails on port 465, which uses
        # TLS from the first byte.
        "require_tls": not is_loopback_host(host.strip("[]")) and server["port"] != "465",
    }
    if user:
        if not password:
            raise CommandError(
                f"--smtp includes a user name, so set the password in {PASSWORD_VARIABLE}",
                Exit.USAGE,
            )
        settings |= {"auth_username": user, "auth_password": password}
    return Receiver("email", host.strip("[]"), settings)
