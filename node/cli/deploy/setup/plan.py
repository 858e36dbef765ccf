"""What ``setup`` is asked to do: to found a cluster, or to join one."""

import re
from dataclasses import dataclass, field
from hashlib import sha256
from urllib.parse import quote, urlsplit

from broker.connection import split
from node.cli.backup import Destination
from node.cli.client.connection.urls import node_url
from node.cli.client.errors import CommandError, Exit
from node.cli.deploy.setup.saved_settings import Service
from node.common.crypto.invitations import InvitationText, Welcome
from node.config import Member
from node.protocol.model.ids import NodeId

FOUNDER = NodeId("node-1")
USAGE = (
    "on the first machine, use --url URL --admin NAME; on the others, "
    "use --join with what gitquorum node add printed"
)


@dataclass(frozen=True, slots=True)
class Founding:
    """The plan for the first machine."""

    url: str
    admin: str
    cluster: str
    ssh_port: int | None
    broker: str = field(repr=False)
    broker_ca: bytes
    node_id: NodeId = FOUNDER
    backup: Destination | None = None
    number: int | None = None
    shared: Welcome | None = field(default=None, repr=False)
    """With ``backup``: the settings and keys of the lost cluster, if they were saved."""
    without: tuple[Service, ...] = ()

    @property
    def arguments(self) -> dict[str, str]:
        """The values that a later run must repeat. They contain no secret."""
        broker_ca = f"sha256:{sha256(self.broker_ca).hexdigest()[:16]}" if self.broker_ca else ""
        arguments = {
            "--url": self.url,
            "--admin": self.admin,
            "--cluster": self.cluster,
            "--ssh-port": str(self.ssh_port or ""),
            "--broker": ",".join(with_password(each, None) for each in split(self.broker) if each),
            "--broker-ca": broker_ca,
        }
        if self.backup:
            arguments["--restore"] = str(self.backup)
            arguments["--number"] = str(self.number or "")
        if self.without:
            arguments["--without"] = ",".join(self.without)
        return arguments


@dataclass(frozen=True, slots=True)
class Joining:
    """The plan for a further machine. Its URL is empty if the invitation has none."""

    invitation: InvitationText

    @property
    def node_id(self) -> str:
        return self.invitation.node_id

    @property
    def url(self) -> str:
        return self.invitation.url and checked_url(self.invitation.url)

    @property
    def ssh_port(self) -> int | None:
        return self.invitation.ssh_port

    @property
    def arguments(self) -> dict[str, str]:
        return {"--join": self.invitation.public_key}


Plan = Founding | Joining


def checked_url(url: str) -> str:
    """Refuses characters that have a meaning in a unit file or a shell.
    Raises ``CommandError`` (USAGE)."""
    url = node_url(Member(id=FOUNDER, url=url, public_keys=("",)).url)
    if not re.fullmatch(r"[\w.:/\[\]~-]+", url, re.ASCII):
        raise CommandError(
            f"invalid node URL {url}; write it like https://git1.example.org", Exit.USAGE
        )
    return url


def with_password(url: str, password: str | None) -> str:
    parts = urlsplit(url)
    secret = "" if password is None else f":{quote(password, safe='', errors='surrogateescape')}"
    address = parts.netloc.rpartition("@")[2]
    return parts._replace(netloc=f"{parts.username}{secret}@{address}").geturl()
