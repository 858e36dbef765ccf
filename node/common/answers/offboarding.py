"""What disabling or removing an account or a group affects."""

from typing import Annotated, NotRequired, TypedDict

from node.common.answers.access import CHANGE, SettingChange
from node.common.answers.common import example
from node.common.answers.effects import EFFECT, Effect

LEFTOVERS_SHOWN = 10


@example(
    {"name": "bob", "kind": "user", "effects": [EFFECT], "changes": [CHANGE], "next": "MSBjaQ"}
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


@example({"name": "bob", "count": 1, "cluster_admin": "alice", "effects": [EFFECT]})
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
        "removed": [{"name": "bob", "count": 1, "cluster_admin": "alice", "effects": [EFFECT]}],
        "disabled": [],
        "demoted": [],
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
    demoted: NotRequired[
        Annotated[list[Leftover], "Former cluster admins whose issued credentials still work."]
    ]
    next: Annotated[str | None, "Cursor of the next page; the Link header has it too."]


@example({"changes": [CHANGE], "next": None})
class TrashRevocations(TypedDict):
    """The credentials that were revoked in a page of the trash."""

    changes: list[SettingChange]
    next: Annotated[str | None, "Cursor of the next page."]
