"""Parses metrics with the parser of the Prometheus client library."""

from urllib.request import urlopen

from prometheus_client.parser import text_string_to_metric_families

from node.runtime.runtime import Runtime
from node.runtime.telemetry.metrics import PREFIX
from node.runtime.telemetry.text import Text

JOBS_MAX = 60
"""The limit on a node's series allows for this many background jobs."""


class Figures:
    """The metrics from one scrape."""

    def __init__(self, text: bytes) -> None:
        self.text = text.decode()
        self.samples = [
            sample
            for family in text_string_to_metric_families(self.text)
            for sample in family.samples
        ]

    @classmethod
    def of(cls, runtime: Runtime) -> Figures:
        config = runtime.env.config
        return cls(bytes(Text(runtime.readings(), config.voters.others(config.me))))

    @classmethod
    def at(cls, url: str) -> Figures:
        with urlopen(f"{url}/metrics", timeout=15) as answer:
            return cls(answer.read())

    def __call__(self, name: str, **labels: str) -> float:
        """Returns the sum of the series that have these labels.
        At least one such series must exist."""
        found = [
            each.value
            for each in self.samples
            if each.name == PREFIX + name and labels.items() <= each.labels.items()
        ]
        assert found, f"no series {name} {labels}"
        return sum(found)

    def __contains__(self, name: str) -> bool:
        return any(each.name == PREFIX + name for each in self.samples)
