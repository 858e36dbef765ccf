"""Asks and tells a cluster whether it was restored from another cluster's backup, and has taken
over (``catalog/restoration.py``). Functions raise ``CommandError`` and ``NodeSilent``."""

import msgspec

from node.cli.client.rest import get, request
from node.common.answers.recovery import RestorationState
from node.records.catalog.restoration import TAKE_OVER, Restoration
from node.service.checks.restoration import restrictions

PATH = "/-/restoration"


def restoration_at(url: str) -> RestorationState:
    return get(url, PATH).require("cannot ask whether the cluster was restored", RestorationState)


def awaits_takeover(url: str) -> bool:
    return restoration_at(url)["awaits_takeover"]


def record_restoration(
    url: str, restoration: Restoration, failed: str = "nothing was restored"
) -> None:
    request(url, "PUT", PATH, body=msgspec.to_builtins(restoration)).require(failed)


def record_revocation(url: str) -> None:
    """Keeps a restore from bringing back further credentials."""
    state = restoration_at(url)
    if state["backup"] or state["awaits_takeover"]:
        record_restoration(url, Restoration(credentials_revoked=True), "nothing was revoked")


def record_takeover(url: str) -> RestorationState:
    answer = request(url, "PUT", f"{PATH}/takeover")
    return answer.require("the takeover is not confirmed", RestorationState)


def takeover_advice(state: RestorationState | None) -> str:
    """Returns what to tell the operator after a restore, or an empty string."""
    if state is None or not state["awaits_takeover"]:
        return ""
    return (
        f"Until this cluster takes over, it {restrictions(state)}.\n"
        f"Unless this is a rehearsal or a staging copy, run: {TAKE_OVER}"
    )
