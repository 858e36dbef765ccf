"""Formats counts, sizes and lists for messages."""

from collections.abc import Sequence

from node.common.text.wording import SHOWN_MAX, counted, some

__all__ = ["SHOWN_MAX", "counted", "listed", "megabytes", "some"]


def megabytes(size_bytes: int) -> str:
    return f"{size_bytes / 1e6:.1f} MB"


def listed(left_out: Sequence[str]) -> list[str]:
    return ["left out or changed:", *(f"  {line}" for line in left_out)] if left_out else []
