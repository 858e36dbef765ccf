"""The Prometheus time series of a healthy three-node cluster, and ways to modify them.
Times are in seconds."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field

STEP_S = 15
MINUTE = 60
HOUR = 3600
DAY = 86_400
GB = 10**9
NODES = ("node-1", "node-2", "node-3")
BUCKETS = ("0.01", "0.025", "0.05", "0.1", "0.25", "0.5", "1.0", "2.5", "5.0", "10.0", "+Inf")
FOREVER = 10**9

Value = float | Callable[[int], float]
"""A constant, or a function that maps a time to a number."""


@dataclass
class Series:
    """One time series. For a counter, ``values`` holds the increments."""

    name: str
    labels: dict[str, str]
    values: list[float]


@dataclass
class Scraped:
    """The time series of one cluster.
    If ``busy`` is set, each node serves a push, a clone and ref listings every second."""

    seconds: int
    busy: bool = True
    cluster: str = "main"
    _series: list[Series] = field(default_factory=list)
    _away: dict[str, set[int]] = field(default_factory=lambda: {node: set() for node in NODES})

    def __post_init__(self) -> None:
        self._times = range(0, self.seconds + 1, STEP_S)
        for node in NODES:
            self._series += [
                Series(name, {"node": node, **labels}, [_at(value, time) for time in self._times])
                for name, labels, value in _healthy(node)
            ]
            if self.busy:
                self.pushes(self.seconds, 0, self.seconds, node=node)
                self.add(
                    "requests_total",
                    self.seconds,
                    0,
                    self.seconds,
                    node=node,
                    route="clone",
                    told="ok",
                )

    def set(
        self, name: str, value: Value, start: int = 0, end: int = FOREVER, **labels: str
    ) -> None:
        for series in self._find(name, labels):
            for index, time in enumerate(self._times):
                if start <= time < end:
                    series.values[index] = _at(value, time)

    def omit(self, name: str) -> None:
        self._series = [each for each in self._series if each.name != name]

    def add(self, name: str, number: int, start: int, end: int = 0, **labels: str) -> None:
        """Adds ``number`` events to a counter, spread evenly over the interval."""
        for series in self._find(name, labels):
            for each in range(number):
                series.values[(start + max(end - start, 0) * each // number) // STEP_S + 1] += 1

    def pushes(
        self,
        number: int,
        start: int,
        end: int = 0,
        told: str = "ok",
        takes_s: float = 0.02,
        node: str = "node-1",
    ) -> None:
        self.add("requests_total", number, start, end, node=node, route="refs", told="ok")
        self.add("requests_total", number, start, end, node=node, route="push", told=told)
        for bucket in BUCKETS:
            if takes_s <= float(bucket):
                self.add("write_seconds_bucket", number, start, end, node=node, le=bucket)

    def down(self, node: str, start: int, end: int = FOREVER) -> None:
        """Takes a node down: its series go stale, and its counters restart at 0."""
        self._away[node] |= {index for index, time in enumerate(self._times) if start <= time < end}
        self.set("peer_up", 0, start, end, peer=node)

    def no_broker(self, start: int, end: int = FOREVER, **labels: str) -> None:
        self.set("broker_up", 0, start, end, **labels)

    def no_quorum(self, start: int, end: int = FOREVER) -> None:
        self.set("ready", 0, start, end, role="write")

    def input_series(self) -> Iterator[dict[str, str]]:
        """Yields the series in the format of ``promtool test rules``."""
        for node, away in self._away.items():
            yield self._text(
                "up",
                {"node": node},
                [str(int(index not in away)) for index in range(len(self._times))],
            )
        for series in self._series:
            away = self._away[series.labels["node"]]
            values = (
                _counted(series.values, away)
                if series.name.endswith(("_total", "_bucket"))
                else series.values
            )
            words = [
                "stale" if index in away else f"{value:.0f}" for index, value in enumerate(values)
            ]
            yield self._text(f"gitquorum_{series.name}", series.labels, words)

    def _text(self, name: str, labels: dict[str, str], words: list[str]) -> dict[str, str]:
        pairs = {"job": "gitquorum", "cluster": self.cluster, **labels}.items()
        return {
            "series": name + "{" + ",".join(f'{key}="{value}"' for key, value in pairs) + "}",
            "values": " ".join(words),
        }

    def _find(self, name: str, labels: dict[str, str]) -> list[Series]:
        found = [
            each
            for each in self._series
            if each.name == name and labels.items() <= each.labels.items()
        ]
        assert found, f"no series {name} {labels}"
        return found


def _healthy(node: str) -> Iterator[tuple[str, dict[str, str], Value]]:
    gauges: dict[str, Value] = {
        "disk_size_bytes": 100 * GB,
        "disk_free_bytes": 60 * GB,
        "disk_reserve_bytes": 256 * 1024**2,
        "disk_failed": 0,
        "behind_seconds": 0,
        "doubt_seconds": 0,
        "alarms": 0,
        "broker_up": 1,
        # Real nodes report 0 for "never", but promtool's clock starts at 0.
        "fault_timestamp_seconds": -FOREVER,
        "looked_timestamp_seconds": 0,
        "look_interval_seconds": 6 * HOUR,
        "certificate_end_timestamp_seconds": 60 * DAY,
        "token_end_timestamp_seconds": 13 * DAY,
        "clock_seconds": lambda time: time - 1,  # a node caches its metrics for a second
        "clock_skew_seconds": 0,
        "history_whole": 1,
        "under_replicated": 0,
        "hook_oldest_seconds": 0,
        "mail_oldest_seconds": 0,
        "mirror_lag_seconds": 0,
        "outpost_unsent_seconds": 0,
        "outpost_conflicts": 0,
        "backup_age_seconds": 3600,
        "backup_overdue": 0,
        "backup_unverified": 0,
    }
    yield from ((name, {}, value) for name, value in gauges.items())
    yield "loop_cpu_seconds_total", {}, 0.2 * STEP_S
    yield from (("ready", {"role": role}, 1) for role in ("read", "write"))
    yield from (
        ("member", {"state": state}, state == "member")
        for state in ("member", "starting", "rejoining", "stopped")
    )
    yield from (("degraded", {"cause": cause}, 0) for cause in ("disk_slow", "disk_full"))
    yield from (("mirrors_failing", {"cause": cause}, 0) for cause in ("token-refused", "held"))
    yield from (("peer_up", {"peer": peer}, 1) for peer in NODES if peer != node)
    yield from (
        ("messages_refused_total", {"reason": reason}, 0)
        for reason in ("bad signature", "outdated")
    )
    yield from (("write_seconds_bucket", {"le": bucket}, 0) for bucket in BUCKETS)
    for route in ("refs", "clone", "push", "probe", "unread"):
        yield from (
            ("requests_total", {"route": route, "told": told}, 0)
            for told in ("ok", "refused", "failed", "unknown")
        )


def _at(value: Value, time: int) -> float:
    return value(time) if callable(value) else value


def _counted(increases: list[float], away: set[int]) -> Iterator[float]:
    total = 0.0
    for index, increase in enumerate(increases):
        total = 0 if index in away else total + increase
        yield total
