"""One cluster under test, with the folder that keeps all that a later run needs to continue."""

import json
import resource
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from statistics import median

from bench.fleet.cluster import Cluster
from bench.fleet.ledger import Ledger
from node.storage.files import write_private_text

Figures = dict[str, float]
Rows = dict[str, list[Figures]]
"""The figures of each row, in each of its rounds."""


@dataclass(frozen=True, slots=True)
class Effort:
    sample: int
    """How many creations and first commits are timed."""
    rounds: int
    """How often a short operation is repeated."""
    idle_s: float
    """How long the cluster is left idle, and how long a killed node stays down."""


class Fleet:
    def __init__(self, folder: Path, size: int, checkout: Path | None, effort: Effort) -> None:
        self.title = f"{size}-before" if checkout else str(size)
        self.size = size
        self.checkout = checkout
        self.effort = effort
        self.folder = folder / self.title
        self.folder.mkdir(parents=True, exist_ok=True)
        self.cluster = Cluster(self.folder / "cluster", checkout)
        self.ledger = Ledger(self.folder / "pushes")
        self._finished = self.folder / "figures.json"
        self._unfinished = self.folder / "unfinished.json"
        self.steps = _read(self._finished)
        """The rows of each step that has been finished."""
        self.is_resumed = False
        """Whether an earlier run was interrupted in the present step."""
        self._step = ""
        self._rows: Rows = {}
        self._earlier_rows: Rows = {}

    def run(self, name: str, step: Callable[[Fleet], None]) -> None:
        """Runs the step on a cluster at rest, and saves its rows. A resumed step does not wait,
        because the nodes may be doing the very work that it measures."""
        interrupted = _read(self._unfinished)
        self.is_resumed = name in interrupted
        self.tell(f"{name} {'continues' if self.is_resumed else 'begins'}")
        self._step = name
        self._rows = {}
        self._earlier_rows = interrupted.get(name, {})
        with self.cluster.operated():
            if not self.is_resumed:
                self.cluster.rest()
                _write(self._unfinished, {name: {}})
            step(self)
        self.steps[name] = self._rows
        _write(self._finished, self.steps)
        self._unfinished.unlink()

    def keep(self, row: str) -> bool:
        """Returns whether the interrupted run has measured this row, which then counts."""
        self._rows |= {
            name: rounds for name, rounds in self._earlier_rows.items() if name.startswith(row)
        }
        return row in self._rows

    @contextmanager
    def measuring(self, row: str, cluster: Cluster | None = None) -> Iterator[Figures]:
        """Measures the block. If it sets the figure ``count``, the row also has rates."""
        cluster = cluster or self.cluster
        cluster.reset_peaks()
        figures: Figures = {}
        nodes_s = cluster.cpu_s()
        commands_s = _commands_s()
        began_at = time.monotonic()
        yield figures
        figures["time_s"] = time.monotonic() - began_at
        figures["cpu_s"] = cluster.cpu_s() - nodes_s + _commands_s() - commands_s
        figures |= {f"{node}_mb": peak for node, peak in cluster.peaks_mb().items()}
        figures["children_mb"] = cluster.children_mb()
        figures["scrubbing"] = cluster.scrubbing()
        self.note(row, figures)

    def note(self, row: str, figures: Figures) -> None:
        if count := figures.get("count"):
            figures["per_s"] = count / figures["time_s"]
            figures["cpu_ms_each"] = 1000 * figures["cpu_s"] / count
        if self.is_resumed:
            figures["resumed"] = 1
        self._rows.setdefault(row, []).append(figures)
        _write(self._unfinished, {self._step: self._rows})
        self.tell(f"{row}: " + ", ".join(f"{key} {value:.4g}" for key, value in figures.items()))

    def summary(self) -> dict[str, Figures]:
        """Returns each row's medians, except that memory is the highest of the rounds."""
        return {
            row: {
                figure: (max if figure.endswith("_mb") else median)(each[figure] for each in rounds)
                for figure in rounds[0]
            }
            for rows in self.steps.values()
            for row, rounds in rows.items()
        }

    def tell(self, text: str) -> None:
        sys.stderr.write(f"{time.strftime('%T')} [{self.title}] {text}\n")


def _read(path: Path) -> dict[str, Rows]:
    return json.loads(path.read_text()) if path.exists() else {}


def _write(path: Path, steps: dict[str, Rows]) -> None:
    write_private_text(path, json.dumps(steps, indent=1))


def _commands_s() -> float:
    return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
