"""What disabling or removing an account or a group affects."""

from typing import Annotated, Literal, NotRequired, TypedDict

from node.answers.access import CHANGE, SettingChange
from node.answers.common import example

LEFTOVERS_SHOWN = 10


Fate = Literal["unusable", "survives", "stops", "unknown"]
Kind = Literal[
    "token",
    "key",
    "login",
    "job",
    "hook",
    "membership",
    "grant",
    "rule",
    "group",
    "repository",
    "lock",
    "cluster",
    "setting",
]

_EFFECT = {
    "fate": "stops",
    "kind": "token",
    "record": "alice/project",
    "name": "ci",
    "text": "the token ci of alice/project, which bob created",
    "command": "gitquorum token revoke ci --repo alice/project",
    "revocable": True,
    "transferable": True,
    "needs_choice": True,
    "exposure": "bob may still use the token ci of alice/project",
    "done": "",
}


@example(_EFFECT)
class Effect(TypedDict):
    """Something that stops, survives or becomes unusable."""

    fate: Annotated[Fate, "unknown marks something that could not be checked."]
    kind: Kind
    record: Annotated[str, "The account, group, repository or hook. Empty for the whole cluster."]
    name: Annotated[
        str, "The credential, the rule's pattern or the locked path. Empty for the record itself."
    ]
    text: str
    command: Annotated[str, "The command that revokes only this item, if there is one."]
    revocable: bool
    transferable: bool
    needs_choice: NotRequired[
        Annotated[bool, "Whether the departure is refused until this is revoked or handed over."]
    ]
    exposure: NotRequired[
        Annotated[str, "The access that a handover leaves to its creator. Empty if there is none."]
    ]
    done: Annotated[str, "What this request did: revoked, handed over, or nothing."]


@example(
    {"name": "bob", "kind": "user", "effects": [_EFFECT], "changes": [CHANGE], "next": "MSBjaQ"}
)
class DeparturePage(TypedDict):
    """A page of effects. It may be empty although more follow."""

    name: str
    kind: Annotated[str, "user, group, removed, or unreadable."]
    effects: list[Effect]
    changes: Annotated[
        list[SettingChange],
        "What POST has changed. For GET, what it would change, "
        "and on the first page the disabling or removal.",
    ]
    next: Annotated[str | None, "Cursor of the next page."]


@example({"name": "bob", "count": 1, "cluster_admin": "alice", "effects": [_EFFECT]})
class Leftover(TypedDict):
    """What an account or a group has left to revoke or hand over."""

    name: str
    count: Annotated[int, "There are at least this many effects."]
    cluster_admin: Annotated[
        str, "An account that could take over: the caller or another cluster admin, if any."
    ]
    effects: Annotated[list[Effect], f"The first {LEFTOVERS_SHOWN}."]


@example(
    {
        "removed": [{"name": "bob", "count": 1, "cluster_admin": "alice", "effects": [_EFFECT]}],
        "disabled": [],
        "next": "Ym9i",
    }
)
class LeftoverPage(TypedDict):
    """Departed names that have left something behind. A page may be empty although more follow."""

    removed: list[Leftover]
    disabled: NotRequired[
        Annotated[
            list[Leftover], "Disabled accounts that have left something to revoke or hand over."
        ]
    ]
    next: Annotated[str | None, "Cursor of the next page; the Link header has it too."]


@example({"changes": [CHANGE], "next": None})
class TrashRevocations(TypedDict):
    """The credentials that were revoked in a page of the trash."""

    changes: list[SettingChange]
    next: Annotated[str | None, "Cursor of the next page."]
