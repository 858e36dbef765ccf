"""Copies the monitoring configuration files shipped with this package into the operator's folder.

The operator may edit the copies, so none is overwritten. The one exception is an unedited
``alertmanager.yml``, to which a receiver can be added later.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from importlib.resources import files
from pathlib import Path

from node.cli.client.errors import CommandError
from node.cli.deploy.observability.receiver import Receiver, names_a_receiver
from node.common.text.files import read_text
from node.storage.files import write_private_text

NOBODY = "alerts reach nobody"


def shipped(name: str) -> str:
    """Returns a file that is shipped with this package. This also works in an installed wheel."""
    return (files(__package__) / name).read_text(encoding="utf-8")


@dataclass
class Folder:
    """Adds files to one folder, and collects messages for the user."""

    path: Path
    shared: bool = False
    """Whether the files are world-readable, which containers require.
    On the host, their parent folder is private."""
    made: list[Path] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)

    def add(self, name: str, text: str) -> None:
        if not self._checked(name).exists():
            self._write(name, text)

    def copy(self, sources: Mapping[str, str]) -> None:
        """Copies shipped files. ``sources`` maps target names to shipped names.
        Reports existing copies that differ."""
        for name, source in sources.items():
            self.add(name, shipped(source))
            if read_text(self.path / name) != shipped(source):
                self.notes.append(
                    f"kept {self.path / name}, which differs from this version's; to get that, "
                    "remove the file"
                )

    def add_alertmanager(self, name: str, receiver: Receiver | None) -> None:
        path = self._checked(name)
        plain = shipped("alertmanager.yml")
        wanted = plain + (receiver.lines if receiver else "")
        there = read_text(path) if path.exists() else None
        if there in (None, plain) and there != wanted:
            self._write(name, wanted)
        elif receiver and there != wanted:
            self.notes.append(
                f"kept {path} and ignored --alert-to; edit the file, "
                "or remove it and run this again"
            )
        if not names_a_receiver(read_text(path)):
            self.notes.append(
                f"{NOBODY}: run this again with --alert-to URL, "
                "or with --alert-to ADDRESS --smtp HOST:PORT"
            )

    def _write(self, name: str, text: str) -> None:
        path = self.path / name
        path.parent.mkdir(parents=True, exist_ok=True)
        if self.shared:
            for folder in Path(name).parents:
                (self.path / folder).chmod(0o755)
        write_private_text(path, text, 0o644 if self.shared else 0o600)
        self.made.append(path)

    def _checked(self, name: str) -> Path:
        """Returns the file's path.
        Refuses symbolic links, as root would overwrite the target and make it world-readable."""
        for part in (Path(name), Path(f"{name}.new"), *Path(name).parents):
            if (self.path / part).is_symlink():
                raise CommandError(
                    f"{self.path / part} is a symbolic link; "
                    "replace it with a regular file or folder"
                )
        return self.path / name
