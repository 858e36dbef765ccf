"""Formats counts, lists and durations for messages."""

from collections.abc import Collection, Sequence

SHOWN_MAX = 10


def some(items: Sequence[object], shown: int = SHOWN_MAX) -> str:
    """Names the first few items, and counts the others."""
    text = ", ".join(map(str, items[:shown]))
    if len(items) > shown:
        text += f" and {len(items) - shown:,} more"
    return text


def counted(count: int, one: str, many: str = "") -> str:
    return f"{count:,} {one if count == 1 else many or f'{one}s'}"


def left_out_lines(left_out: Sequence[str]) -> list[str]:
    """Returns the part of a report that lists what a copy lacks, or nothing."""
    return section("left out or changed:", left_out)


def section(heading: str, lines: Collection[str]) -> list[str]:
    """Indents the lines below a heading. Without lines, it returns nothing."""
    return [heading, *(f"  {line}" for line in lines)] if lines else []


def duration(seconds: float) -> str:
    """Formats a length of time in the largest unit that fits twice, for example as ``47 hours``.
    humanize calls that "a day", which would make an overdue backup look recent."""
    for unit, unit_s in (("day", 86_400), ("hour", 3600), ("minute", 60)):
        if seconds >= 2 * unit_s:
            return counted(int(seconds // unit_s), unit)
    return counted(int(seconds), "second") if seconds >= 1 else "a moment"
