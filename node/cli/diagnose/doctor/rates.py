"""Has the nodes measure the rates of their links, and names the thin ones.

A node takes part in one measurement at a time, so that they do not share its link. Large clusters
are sampled.
"""

import time
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from functools import partial

from node.cli.client.rest import NodeSilent, at_once, get
from node.cli.diagnose.doctor.links import MANUAL, TIMEOUT_S, Pair, by_common_node
from node.cli.diagnose.doctor.statuses import NODES_AT_ONCE, Statuses
from node.common.answers.links import Rates
from node.common.text.wording import counted
from node.service.checks.check import Check

NEEDED_MBIT_PER_S = 2
TOO_THIN_MBIT_PER_S = 1.5
"""A link of ``NEEDED_MBIT_PER_S`` measures less, because of headers and heartbeats."""
THIN_MBIT_PER_S = 8.0
SLOW_START_FACTOR = 2
"""Even on a fast link, TCP's slow start makes the transfer take this many times as long as a small
request with its handshakes."""
ROUNDS_MAX = 7
"""This many rounds cover all pairs of up to eight nodes."""
START_S_MAX = 6.0
"""No round starts later than this."""


def rates_suffice(statuses: Statuses, links: Collection[Pair]) -> list[Check]:
    urls = {node.id: node.url for node in statuses}
    pairs = {(near, far) for near, far in links if near < far or (far, near) not in links}
    measured = set[Pair]()
    thin: dict[Pair, float] = {}
    ends_at = time.monotonic() + START_S_MAX
    for chosen in _rounds(pairs):
        if time.monotonic() >= ends_at:
            break
        results = at_once(partial(_thin_directions, urls, ends_at), chosen, NODES_AT_ONCE)
        for pair, result in zip(chosen, results, strict=True):
            if result is not None:
                measured.add(pair)
                thin |= result

    found = [_thin(min(thin[pair] for pair in group), path) for group, path in by_common_node(thin)]
    if measured != pairs:
        detail = f"the rate is unknown for {len(pairs - measured)} of {len(pairs)} pairs of nodes"
        found.append(Check("rates", "note", detail, f"measure them with iperf3; {MANUAL}"))
    elif pairs and not found:
        found.append(
            Check(
                "rates", "ok", f"no thin link was found in {counted(len(pairs), 'pair')} of nodes"
            )
        )
    return found


def _rounds(pairs: Collection[Pair]) -> Iterator[list[Pair]]:
    """Yields pairs that have no node in common."""
    left = sorted(pairs)
    for _ in range(ROUNDS_MAX):
        busy = set[str]()
        chosen = []
        for pair in left:
            if busy.isdisjoint(pair):
                busy.update(pair)
                chosen.append(pair)
        yield chosen
        left = sorted(set(left).difference(chosen))


def _thin_directions(
    urls: Mapping[str, str], ends_at: float, pair: Pair
) -> dict[Pair, float] | None:
    """Returns the rates that are too low, or ``None`` if the measurement failed.
    A low rate is measured again, because a busy machine or other traffic may have caused it."""
    first = _measure(urls, pair)
    if not first or time.monotonic() >= ends_at:
        return first
    second = _measure(urls, pair)
    if second is None:
        return first
    return {each: max(first[each], second[each]) for each in first.keys() & second.keys()}


def _measure(urls: Mapping[str, str], pair: Pair) -> dict[Pair, float] | None:
    near, far = pair
    rates = Rates()
    with suppress(NodeSilent):
        rates = get(urls[near], f"/-/links/{far}/rates", TIMEOUT_S, local=True).body_as(Rates)
    if "out_mbit_per_s" not in rates or "in_mbit_per_s" not in rates:
        return None
    both = {(near, far): rates["out_mbit_per_s"], (far, near): rates["in_mbit_per_s"]}
    slow_start_s = SLOW_START_FACTOR * rates["round_trip_s"]
    return {
        direction: rate
        for direction, rate in both.items()
        if rate < THIN_MBIT_PER_S and rate * slow_start_s < rates["size_mbit"]
    }


def _thin(rate: float, path: str) -> Check:
    detail = f"thin link: as little as {rate:.1f} Mbit/s is free {path}"
    if rate >= TOO_THIN_MBIT_PER_S:
        return Check("rates", "note", f"{detail}, so large pushes are slow")
    fix = (
        f"give it at least {NEEDED_MBIT_PER_S} Mbit/s, or stop what else uses it; "
        f"check with iperf3; {MANUAL}"
    )
    return Check("rates", "problem", detail, fix)
