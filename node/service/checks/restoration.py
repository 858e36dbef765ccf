"""Says what a restored cluster holds back until it takes over."""

from node.common.answers.recovery import RestorationState
from node.records.catalog.restoration import TAKE_OVER
from node.service.checks.check import Check


def of_restoration(state: RestorationState | None) -> list[Check]:
    """The finding has no ``commands``, because only a person knows whether this is a rehearsal."""
    if state is None or not state.get("awaits_takeover"):
        return []
    source = f"backup {state['backup']} of {state['backup_at']}" if state["backup"] else "a backup"
    detail = (
        f"this cluster was restored from {source}, and has not taken over: it {restrictions(state)}"
    )
    fix = f"unless this is a rehearsal or a staging copy, run: {TAKE_OVER}"
    return [Check("restored", "note", detail, fix)]


def restrictions(state: RestorationState) -> str:
    """Says what the cluster does not do until it takes over."""
    settings = (
        "hands out only its own addresses, sends no webhooks or mail"
        if state["with_settings"]
        else "sends no mail"
    )
    return (
        f"{settings}, deletes no large files from a bucket, and leaves the original's backups alone"
    )
