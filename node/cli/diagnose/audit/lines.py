"""What an audit writes.

A line has the fields of ``FIELDS``; ``what`` is a ref, or the access record that changed.
``repository`` is an ID, so a line also has the present ``name`` if that differs. A line from before
a restore has ``former``, the ID of the cluster that wrote it, and the name that the backup had.
"""

from collections.abc import Iterable, Mapping
from typing import Any, Protocol

FIELDS = ("time", "who", "node", "repository", "version", "what", "change", "problem", "name")
Line = Mapping[str, Any]


class Writer(Protocol):
    def line(self, line: Line) -> None: ...

    def end(
        self, accounts: Iterable[Line], tokens: Iterable[Line], disk: Line, verified: Line
    ) -> None: ...
