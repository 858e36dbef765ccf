"""Judges ref updates by the protection rules of a sample repository."""

from typing import Any

from node.protocol.model.change import RefUpdate
from node.protocol.model.ids import RefName, RepoId
from node.records.access.protection.protect import RefusedUpdates, refused
from node.records.access.rules import identify
from node.records.access.state import AccessState
from tests.simulation.scenarios.values import oid
from tests.support.values.access import NOW, access, group, shows, tokens, user

MAIN = RefName("refs/heads/main")
WEB = RepoId("acme/web")
UPDATES = {
    "create": ("-", "a"),
    "push": ("a", "b"),
    "delete": ("a", "-"),
}


def world(protect: dict[str, Any]) -> AccessState:
    return access(
        {
            **{name: user(name) for name in ("ada", "bob", "carol", "dave")},
            "acme": group(ada="admin", bob="write", carol="write", dave="write"),
            "qa": group(carol="read"),
            "acme/web": {"protect": protect, "tokens": tokens("acme/web", "write")},
        }
    )


def judged(protect: dict[str, Any], who: str, *wanted: str) -> RefusedUpdates:
    """Returns the refusals for the user ``who``.
    Each item of ``wanted`` is an update such as ``push heads/main``."""
    updates = []
    for each in wanted:
        how, ref = each.split()
        updates.append(RefUpdate(RefName(f"refs/{ref}"), *map(oid, UPDATES[how])))
    records = world(protect)
    return refused(records, identify(records, shows(who), NOW), WEB, MAIN, updates)


def told(protect: dict[str, Any], who: str, wanted: str) -> str:
    found = judged(protect, who, wanted)
    return "".join(found.anyway.values()) or "".join(
        f"if rewound, {why}" for why in found.if_rewound.values()
    )
