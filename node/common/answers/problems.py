"""Errors (RFC 9457)."""

from typing import Annotated, NotRequired, TypedDict

from node.common.answers.common import TXN, Default, example


@example(
    {
        "type": "/problems/quorum-not-reached",
        "title": "Quorum not reached",
        "status": 503,
        "detail": (
            "Quorum not reached (1/2): node-2 no answer. Nothing was changed; "
            "it is safe to try again."
        ),
        "instance": "/repos",
        "request_id": "4f1d2a9c0b7e6d53",
        "transaction_id": TXN,
        "votes": [{"node_id": "node-2", "vote": "no answer", "reason": ""}],
    }
)
class Problem(TypedDict):
    """An error as defined by RFC 9457. Some types add further fields, such as ``votes``."""

    type: Annotated[str, "A stable path that identifies the type. GET returns its description."]
    title: str
    status: int
    detail: Annotated[str, "What happened, and what to do."]
    instance: Annotated[str, "The requested path."]
    request_id: str
    code: NotRequired[
        Annotated[
            str | None,
            Default(None),
            "The cause as a code, if it has one. Later releases may add codes.",
        ]
    ]
    reason: NotRequired[
        Annotated[str, Default(""), "For name-used, what reusing the name would lead to."]
    ]


@example(
    {"type": "/problems/busy", "status": 503, "title": "Too busy", "advice": "Try again later."}
)
class ProblemKind(TypedDict):
    """What a problem type means."""

    type: str
    status: int
    title: str
    advice: str
