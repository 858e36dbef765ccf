"""Mail."""

from typing import Annotated, TypedDict

from node.common.answers.common import example


@example(
    {
        "to": "ada@example.org",
        "node_id": "node-1",
        "ok": True,
        "detail": "the mail server accepted the mail",
    }
)
class MailTested(TypedDict):
    """The mail server's response to a test mail."""

    to: str
    node_id: Annotated[str, "The node that has sent it."]
    ok: Annotated[bool, "Whether the mail server has accepted it."]
    detail: str
