"""Starts, cuts and restores the link between the regions of a local cluster (``link_process.py``).

Each function that changes the link waits until the link process has applied the change.
"""

import signal
import sys
from collections.abc import Collection
from contextlib import suppress
from itertools import permutations
from typing import Any

import msgspec
import psutil
from msgspec.structs import replace

from node.cli.client.errors import CommandError, Exit
from node.cli.deploy.local import processes, regions
from node.cli.deploy.local.home import Cluster, Home
from node.cli.deploy.local.link_files import LinkFiles, LinkSettings, Route, direction_name
from node.cli.deploy.local.sockets import wait_for

APPLY_TIMEOUT_S = 30.0
STOP_TIMEOUT_S = 5.0


def start(home: Home, cluster: Cluster) -> bool:
    """Starts the link, routes it to the current broker, and undoes all cuts.
    Returns whether the link had been down or cut."""
    if not cluster.regions:
        return False
    place = files_of(home)
    was_up = is_up(home, cluster)
    _apply(place, replace(_settings(place), cut=frozenset(), routes=_routes(cluster)), launch=True)
    return not was_up


def configure(home: Home, round_trip_ms: float | None, bits_per_s: int | None) -> None:
    """Sets the delay and bandwidth.
    ``None`` leaves a value unchanged, and a bandwidth of 0 removes the limit."""
    place = files_of(home)
    settings = _settings(place)
    if round_trip_ms is not None:
        settings = replace(settings, round_trip_ms=round_trip_ms)
    if bits_per_s is not None:
        settings = replace(settings, bits_per_s=bits_per_s or None)
    _apply(place, settings)


def stop(home: Home) -> str:
    """Stops the link process, and returns how it ended."""
    return processes.stop([files_of(home)], STOP_TIMEOUT_S)["link"]


def is_up(home: Home, cluster: Cluster) -> bool:
    """Whether all regions can reach each other."""
    place = files_of(home)
    return not cluster.regions or (
        processes.running(place) is not None and not _settings(place).cut
    )


def cut_or_restore(
    home: Home, cluster: Cluster, directions: Collection[str], *, cut: bool
) -> dict[str, Any]:
    """Returns the link's new state. Raises ``CommandError``."""
    place = files_of(home)
    if processes.running(place) is None:
        raise CommandError("the link is not running; start it with: gitquorum up", Exit.UNAVAILABLE)
    settings = _settings(place)
    now_cut = settings.cut.union(directions) if cut else settings.cut.difference(directions)
    _apply(place, replace(settings, cut=now_cut))
    return _state(home, cluster)


def with_traffic(home: Home, cluster: Cluster) -> dict[str, Any]:
    """Returns the link's state, with the bytes that each direction has delivered."""
    place = files_of(home)
    # This makes the link process save its current traffic counters.
    _apply(place, _settings(place))
    state = _state(home, cluster)
    delivered = place.state().delivered_bytes if state["running"] else {}
    for each in state["directions"]:
        each["delivered_bytes"] = delivered.get(direction_name(each["from"], each["to"]), 0)
    return state


def status(home: Home, cluster: Cluster) -> dict[str, Any] | None:
    """Returns the link's state, or ``None`` if the cluster has no link.
    The caller need not hold the lock."""
    return _state(home, cluster) if cluster.regions else None


def summary(state: dict[str, Any]) -> str:
    """Summarizes the result of ``status`` in one line."""
    places = ", ".join(
        f"{region} ({', '.join(nodes)})" for region, nodes in state["regions"].items()
    )
    bandwidth = (
        f"{state['bits_per_s'] / 1e6:g} Mbit/s" if state["bits_per_s"] else "unlimited bandwidth"
    )
    cut = [
        direction_name(each["from"], each["to"])
        for each in state["directions"]
        if each["state"] == "cut"
    ]
    problem = ""
    if not state["running"]:
        problem = "  NOT RUNNING"
    elif cut:
        problem = f"  CUT: {', '.join(cut)}"
    return f"link: {places}; {state['round_trip_ms']:g} ms round trip, {bandwidth}{problem}"


def files_of(home: Home) -> LinkFiles:
    return LinkFiles.within(home.folder)


def _state(home: Home, cluster: Cluster) -> dict[str, Any]:
    place = files_of(home)
    settings = _settings(place)
    process = processes.running(place)

    def word(source: str, destination: str) -> str:
        if process is None:
            return "down"
        return "cut" if direction_name(source, destination) in settings.cut else "up"

    return {
        "running": process is not None,
        "pid": process.pid if process else None,
        "round_trip_ms": settings.round_trip_ms,
        "bits_per_s": settings.bits_per_s,
        "regions": {
            region: [node.id for node in cluster.nodes if node.region == region]
            for region in cluster.regions
        },
        "directions": [
            {"from": a, "to": b, "state": word(a, b)} for a, b in permutations(cluster.regions, 2)
        ],
    }


def _routes(cluster: Cluster) -> tuple[Route, ...]:
    first, *others = cluster.regions
    routes = [
        Route(
            source,
            node.region,
            (regions.link_host(cluster, source), node.port),
            ("127.0.0.1", node.port),
        )
        for source in cluster.regions
        for node in cluster.nodes
        if node.region != source
    ]
    if cluster.broker.amqp_port:
        broker = (cluster.broker.host, cluster.broker.amqp_port)
        routes += [
            Route(source, first, regions.broker_address(cluster, source), broker)
            for source in others
        ]
    return tuple(routes)


def _settings(place: LinkFiles) -> LinkSettings:
    try:
        return place.settings()
    except msgspec.DecodeError as error:
        raise CommandError(
            f"{place.config} is damaged ({error}); delete it, and run: gitquorum up"
        ) from error


def _apply(place: LinkFiles, settings: LinkSettings, *, launch: bool = False) -> None:
    """Saves the settings and signals the link process.
    Starts a stopped link only if ``launch`` is set. Requires the lock."""
    serial = max(settings.serial, place.state().serial) + 1
    place.save_settings(replace(settings, serial=serial))
    process = processes.running(place)
    if process is not None:
        with suppress(psutil.NoSuchProcess):
            process.send_signal(signal.SIGHUP)
    elif launch:
        processes.start(
            place,
            [sys.executable, "-P", "-m", "node.cli.deploy.local.link_process", str(place.config)],
        )
    else:
        return
    wait_for(
        lambda: place.state().serial == serial or processes.running(place) is None,
        APPLY_TIMEOUT_S,
        0.005,
    )
    if processes.running(place) is None:
        raise CommandError(
            f"the link process exited: {' '.join(processes.last_lines(place.log, 1))[:600]} (log: "
            f"{place.log})"
        )
    if place.state().serial != serial:
        raise CommandError(
            f"the link does not respond after {APPLY_TIMEOUT_S:g} s (log: {place.log})",
            Exit.UNKNOWN,
        )
