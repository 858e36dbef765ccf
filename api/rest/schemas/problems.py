"""Errors (RFC 9457)."""

from pydantic import BaseModel, ConfigDict, Field

from api.rest.schemas.common import TXN, example


class ProblemDocument(BaseModel):
    """An error as defined by RFC 9457. Some types add further fields, such as ``votes``."""

    model_config = ConfigDict(
        extra="allow",
        title="Problem",
        json_schema_extra={
            "example": {
                "type": "/problems/quorum-not-reached",
                "title": "Quorum not reached",
                "status": 503,
                "detail": "Quorum not reached (1/2): node-2 no answer. Nothing was changed; it is safe to try again.",
                "instance": "/repos",
                "request_id": "4f1d2a9c0b7e6d53",
                "transaction_id": TXN,
                "votes": [{"node_id": "node-2", "vote": "no answer", "reason": ""}],
            }
        },
    )
    type: str = Field(description="A stable path that identifies the type. GET returns its description.")
    title: str
    status: int
    detail: str = Field(description="What happened, and what to do.")
    instance: str = Field(description="The requested path.")
    request_id: str
    code: str | None = Field(default=None, description="The cause as a code, if it has one. Later releases may add codes.")


class ProblemKind(BaseModel):
    """What a problem type means."""

    model_config = example({"type": "/problems/busy", "status": 503, "title": "Too busy", "advice": "Try again later."})
    type: str
    status: int
    title: str
    advice: str
