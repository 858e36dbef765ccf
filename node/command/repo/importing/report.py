"""Formats the list of omissions that is printed at the end of an import or a restore."""

from collections.abc import Sequence


def listed(left_out: Sequence[str]) -> list[str]:
    return ["left out or changed:", *(f"  {line}" for line in left_out)] if left_out else []
