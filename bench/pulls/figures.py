"""A measured figure, and its goal."""

from typing import NamedTuple


class Figure(NamedTuple):
    what: str
    value: float
    at_most: float
    detail: str

    @property
    def is_met(self) -> bool:
        return self.value <= self.at_most

    def __str__(self) -> str:
        verdict = "" if self.is_met else "  MISSED"
        return (
            f"{self.what:42} {self.value:6.2f} (at most {self.at_most:g})  {self.detail}{verdict}"
        )


def ratio(what: str, ms: float, other_ms: float, at_most: float) -> Figure:
    return Figure(what, ms / other_ms, at_most, f"{ms:.1f} ms against {other_ms:.1f} ms")
