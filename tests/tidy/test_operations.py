"""Every field of /health is documented in docs/reference/health.md, and every log event in
docs/reference/log.md."""

import ast
import re
from collections.abc import Iterator
from pathlib import Path

from node.common.answers.nodes import Health

ROOT = Path(__file__).parents[2]
PAGES = "".join((ROOT / "docs/reference" / page).read_text() for page in ("health.md", "log.md"))

WRITTEN = {
    "log": ("info", "warning", "error", "exception"),
    "_log": ("warning", "error", "exception"),
}
"""The levels that reach the log (node/common/logs.py). structlog starts at info, and the standard
library at warning."""


def rows(part: str) -> Iterator[tuple[list[str], str]]:
    """Yields (names in column 1, text of column 2) for each row of the table marked as ``part``."""
    table = PAGES.partition(f"<!-- {part}:")[2].partition(f"<!-- end of {part} -->")[0]
    for line in table.splitlines():
        cells = line.split("|")
        if len(cells) > 3:
            names = re.findall(r"`([^`]+)`", cells[1])
            if names:
                yield names, cells[2].strip()


def emitted() -> Iterator[tuple[str, str]]:
    """Yields the event name and level of every log call in the code."""
    for folder in ("node", "broker", "api"):
        for path in (ROOT / folder).rglob("*.py"):
            source = path.read_text()
            if not re.search(r"\b_?log\.\w+\(", source):
                continue
            for call in ast.walk(ast.parse(source)):
                match call:
                    case ast.Call(
                        func=ast.Attribute(
                            value=ast.Name(id=("log" | "_log") as logger), attr=level
                        ),
                        args=[ast.Constant(value=str(event)), *_],
                    ) if level in WRITTEN[logger]:
                        yield (
                            re.sub(r"%(\.\d+)?[a-z]", "…", event),
                            "error" if level == "exception" else level,
                        )
                    case ast.Call(
                        func=ast.Attribute(
                            value=ast.Name(id=("log" | "_log") as logger), attr=level
                        )
                    ):
                        assert level not in WRITTEN[logger], (
                            f"{path}:{call.lineno}: an event's name is a constant"
                        )


def test_the_documented_log_events_and_levels_match_the_code() -> None:
    explained = {
        (name, level)
        for names, levels in rows("log events")
        for name in names
        for level in levels.split(", ")
    }
    assert explained == set(emitted())


def test_every_field_of_health_is_explained() -> None:
    explained = {name for names, _ in rows("health fields") for name in names if name != "/health"}
    assert explained == set(Health.__annotations__)
