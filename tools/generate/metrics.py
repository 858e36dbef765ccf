"""Fills in the tables of ``metrics.md`` from ``node/runtime/telemetry/metrics.py``.
A test runs it with ``--check``."""

from collections.abc import Iterator

from node.runtime.telemetry.metrics import GROUPS, Metric
from tools.generate.pages import DOCS, filled, write_or_check

PAGE = DOCS / "reference/metrics.md"


def lines() -> Iterator[str]:
    for title, metrics in GROUPS.items():
        yield from (f"### {title}", "| Name | Type | Labels | Meaning |", "|---|---|---|---|")
        yield from (
            f"| `{metric.name}` | {metric.kind} | {_labels(metric)} | {metric.help} |"
            for metric in metrics
        )
        yield ""


def _labels(metric: Metric) -> str:
    return "; ".join(
        f"`{name}`" + (f": {', '.join(values)}" if values else "")
        for name, values in metric.labels.items()
    )


def main() -> int:
    return write_or_check(PAGE, filled(PAGE, {"metrics": "\n".join(lines())}))


if __name__ == "__main__":
    raise SystemExit(main())
