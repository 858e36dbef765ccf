"""Renders readings in Prometheus's text format.
The code has no side effects, so it can run in a thread."""

from collections.abc import Iterable, Iterator, Sequence
from itertools import accumulate, product
from typing import NamedTuple, override

from prometheus_client import ProcessCollector, generate_latest
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily
from prometheus_client.core import Metric as Family
from prometheus_client.registry import Collector

from node.common.counts import BOUNDS_S, Histogram
from node.runtime.telemetry.metrics import METRICS, PEERS, PREFIX, Metric

CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"

_BOUNDS = (*map(str, BOUNDS_S), "+Inf")

Series = dict[tuple[str, ...], float | Histogram]


class Reading(NamedTuple):
    """The value of one series.
    ``labels`` contains the label values, in the same order as in the metric's definition."""

    name: str
    value: float | Histogram
    labels: tuple[str, ...] = ()


class Text(Collector):
    """Collects the node's metrics at one moment, together with the metrics of this process."""

    def __init__(self, readings: Iterable[Reading], peers: Sequence[str]) -> None:
        self._series = {name: _zeros(metric, peers) for name, metric in METRICS.items()}
        for name, value, labels in readings:
            self._series[name][labels] = value

    def __bytes__(self) -> bytes:
        return generate_latest(self)

    @override
    def collect(self) -> Iterator[Family]:
        """A metric whose value is unknown is declared, but has no sample."""
        yield from (_family(METRICS[name], series) for name, series in self._series.items())
        yield from ProcessCollector(registry=None).collect()


def _zeros(metric: Metric, peers: Sequence[str]) -> Series:
    if metric.optional:
        return {}
    values = (peers if known is PEERS else known for known in metric.labels.values())
    return dict.fromkeys(product(*values), Histogram() if metric.kind == "histogram" else 0)


def _family(metric: Metric, series: Series) -> Family:
    name = PREFIX + metric.name
    labels = list(metric.labels)
    if metric.kind == "histogram":
        durations = HistogramMetricFamily(name, metric.help, labels=labels)
        for values, histogram in series.items():
            assert isinstance(histogram, Histogram)
            durations.add_metric(
                values,
                list(zip(_BOUNDS, accumulate(histogram.counts), strict=True)),
                histogram.sum_s,
            )
        return durations
    family = CounterMetricFamily if metric.kind == "counter" else GaugeMetricFamily
    numbers = family(name, metric.help, labels=labels)
    for values, number in series.items():
        assert not isinstance(number, Histogram)
        numbers.add_metric(values, number)
    return numbers
