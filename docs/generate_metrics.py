"""Fills in the tables of ``metrics.md`` from ``node/telemetry/metrics.py``. A test runs it with ``--check``."""

import sys
from collections.abc import Iterator
from pathlib import Path

from node.telemetry.metrics import GROUPS, Metric

PAGE = Path(__file__).parent / "reference/metrics.md"
MARKS = "<!-- generated: metrics -->\n", "<!-- end: metrics -->"


def lines() -> Iterator[str]:
    for title, metrics in GROUPS.items():
        yield from (f"### {title}", "| Name | Type | Labels | Meaning |", "|---|---|---|---|")
        yield from (f"| `{metric.name}` | {metric.kind} | {_labels(metric)} | {metric.help} |" for metric in metrics)
        yield ""


def _labels(metric: Metric) -> str:
    return "; ".join(f"`{name}`" + (f": {', '.join(values)}" if values else "") for name, values in metric.labels.items())


def main() -> int:
    text = PAGE.read_text()
    before, _, rest = text.partition(MARKS[0])
    filled = before + MARKS[0] + "\n".join(lines()) + MARKS[1] + rest.partition(MARKS[1])[2]
    if "--check" in sys.argv:
        return int(filled != text)
    PAGE.write_text(filled)
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
