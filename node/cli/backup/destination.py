"""Says where backups are kept, and how to reach and decrypt them."""

import re
from dataclasses import dataclass, field
from pathlib import Path

from node.cli.client.errors import CommandError, Exit
from node.common.text.shell import command_line
from node.storage.s3.credential_source import CredentialSource

DEFAULT_REGION = "us-east-1"

_SCHEME = re.compile(r"\s*([A-Za-z][A-Za-z0-9+.-]*):(/|$)|\s*(s3):", re.IGNORECASE)
"""One slash is enough, because ``Path`` and other tools turn ``s3://`` into ``s3:/``."""
_BUCKET = re.compile(r"s3://[a-z0-9][a-z0-9.-]{1,61}[a-z0-9](/[A-Za-z0-9_-][A-Za-z0-9._-]*)*")


@dataclass(frozen=True, slots=True)
class Destination:
    """A folder or ``s3://BUCKET/PREFIX``. Any other URL raises ``CommandError``."""

    name: str
    secret: str = field(default="", repr=False)
    """An age identity. It is empty if the backups are not encrypted."""
    endpoint: str | None = None
    region: str = DEFAULT_REGION
    credentials: CredentialSource = field(default_factory=CredentialSource)
    options: tuple[str, ...] = ()
    """The options that a printed command needs to reach this destination. None is a secret."""
    virtual_host: bool = False
    """Whether the bucket's name goes into the host name rather than into the path."""
    ca: str = field(default="", repr=False)
    """Certificates in PEM that are trusted in addition to the system's."""

    def __post_init__(self) -> None:
        if is_url(self.name) and not _BUCKET.fullmatch(self.name):
            # The name is not repeated, because a URL may contain a password.
            raise CommandError(
                "backups are kept in a folder or in s3://BUCKET/PREFIX, where BUCKET is in lower "
                "case and PREFIX has only letters, digits and . / - _; other URLs do not work",
                Exit.USAGE,
            )

    @staticmethod
    def of(where: Path | Destination) -> Destination:
        """A path stands for a folder that is not encrypted."""
        return where if isinstance(where, Destination) else Destination(_plain(where))

    @property
    def path(self) -> Path | None:
        """``None`` for a bucket."""
        return None if is_url(self.name) else Path(self.name)

    @property
    def quoted(self) -> str:
        """The destination as arguments of a printed command."""
        name = f"./{self.name}" if self.name.startswith("-") else self.name
        return command_line((name, *self.options))

    def __str__(self) -> str:
        return self.name


def is_url(text: str) -> bool:
    return bool(_SCHEME.match(text))


def _plain(path: Path) -> str:
    return f"./{path}" if is_url(str(path)) else str(path)
