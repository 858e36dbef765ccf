"""The files through which commands communicate with the link process.
Each is replaced by an atomic rename."""

from pathlib import Path

import msgspec

from node.cli.deploy.local.home import ClusterNode
from node.storage.files import write_private_text


class Route(msgspec.Struct, frozen=True):
    """Nodes in the ``source`` region connect to ``listen`` to reach the ``target`` address in the
    ``destination`` region."""

    source: str
    destination: str
    listen: tuple[str, int]
    target: tuple[str, int]


class LinkSettings(msgspec.Struct, frozen=True):
    """``link.json``, written by commands."""

    serial: int = 0
    round_trip_ms: float = 0.0
    bits_per_s: int | None = None
    cut: frozenset[str] = frozenset()
    """The names of the directions that are cut."""
    routes: tuple[Route, ...] = ()


class LinkState(msgspec.Struct, frozen=True):
    """``state.json``, written by the process."""

    serial: int = -1
    delivered_bytes: dict[str, int] = {}
    """The bytes delivered in each direction since the process started."""


class LinkFiles(ClusterNode):
    """The link's files. Like a node, the link has a folder, a log and a process."""

    @classmethod
    def within(cls, home: Path) -> LinkFiles:
        return cls("link", 0, home / "link")

    @property
    def config(self) -> Path:
        return self.folder / "link.json"

    def settings(self) -> LinkSettings:
        """Raises ``msgspec.DecodeError``."""
        try:
            return msgspec.json.decode(self.config.read_bytes(), type=LinkSettings)
        except FileNotFoundError:
            return LinkSettings()

    def save_settings(self, settings: LinkSettings) -> None:
        self.folder.mkdir(mode=0o700, exist_ok=True)
        write_private_text(
            self.config,
            msgspec.json.format(msgspec.json.encode(settings, order="deterministic")) + b"\n",
        )

    def state(self) -> LinkState:
        try:
            return msgspec.json.decode((self.folder / "state.json").read_bytes(), type=LinkState)
        except FileNotFoundError, msgspec.DecodeError:
            return LinkState()

    def save_state(self, state: LinkState) -> None:
        write_private_text(self.folder / "state.json", msgspec.json.encode(state))


def direction_name(source: str, destination: str) -> str:
    return f"{source} to {destination}"
