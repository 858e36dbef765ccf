"""One consequence of a departure, or of the end of a token, a login or an admin role."""

from typing import Annotated, Literal, NotRequired, TypedDict

from node.common.answers.common import example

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

EFFECT = {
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


@example(EFFECT)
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
        Annotated[bool, "Whether the change is refused until this is revoked or handed over."]
    ]
    exposure: NotRequired[
        Annotated[str, "The access that a handover leaves to its creator. Empty if there is none."]
    ]
    done: Annotated[str, "What this request did: revoked, handed over, or nothing."]
