"""The catalogue of error types, and their encoding as ``application/problem+json`` (RFC 9457).

Each type has a stable URI path (``/problems/<slug>``, served and documented), a status and a title.
``detail`` tells the client what to do in this case. Problems never echo long client input, and
never show a traceback.
"""

import json
import re
import secrets
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import Any

from starlette.responses import Response

from node.protocol.model.reasons import received
from node.protocol.unset import Unset

CONTENT_TYPE = "application/problem+json"
DETAIL_LENGTH_MAX = 400
LOGIN_DETAIL_LENGTH_MAX = 4000
"""The refusal of a login advises commands that contain the login's subject, and must not be cut
short."""
INSTANCE_LENGTH_MAX = 256

_REQUEST_ID = re.compile(r"[A-Za-z0-9._-]{1,64}")


@dataclass(frozen=True, slots=True)
class ProblemType:
    """One type of error.
    ``advice`` is the default ``detail``: a whole sentence that says what to do."""

    slug: str
    status: int
    title: str
    advice: str
    retry_after_s: int | None = None

    @property
    def type(self) -> str:
        return f"/problems/{self.slug}"


def catalogue(*kinds: ProblemType) -> Mapping[str, ProblemType]:
    return frozendict({kind.slug: kind for kind in kinds})


KINDS = catalogue(
    ProblemType(
        "bad-framing",
        400,
        "Malformed HTTP request",
        "Send one well-formed HTTP/1.1 request at a time.",
    ),
    ProblemType("malformed-json", 400, "Malformed JSON", "Send one JSON object in UTF-8."),
    ProblemType(
        "bad-header", 400, "Request header not valid", "Correct the header, or leave it out."
    ),
    ProblemType(
        "unauthenticated", 401, "Not signed in", "Send a valid token: Authorization: Bearer gqt_…"
    ),
    ProblemType("forbidden", 403, "Not allowed", "Ask an admin for the required permission."),
    ProblemType(
        "no-such-path",
        404,
        "No such path",
        "See /openapi.json for the API's paths. Pages are for browsers (Accept: text/html).",
    ),
    ProblemType(
        "repository-absent",
        404,
        "Repository does not exist",
        "Check the name, or create the repository.",
    ),
    ProblemType(
        "transaction-absent",
        404,
        "Transaction not known",
        "Check the id. After an unknown outcome, use the full URL that came with it, "
        "including repo and base.",
    ),
    ProblemType(
        "hook-absent", 404, "Hook does not exist", "Check the name in the list of your hooks."
    ),
    ProblemType(
        "owner-absent",
        404,
        "Account or group does not exist",
        "Check the name in the list of accounts or groups.",
    ),
    ProblemType("node-absent", 404, "Node does not exist", "Check the name in the list of nodes."),
    ProblemType(
        "content-absent", 404, "Not in the repository", "Check the branch, commit or path."
    ),
    ProblemType(
        "not-mergeable", 405, "Pull request not mergeable", "Meet its requirements, and try again."
    ),
    ProblemType(
        "method-not-allowed",
        405,
        "Method not allowed",
        "Use one of the methods in the Allow header.",
    ),
    ProblemType(
        "not-acceptable",
        406,
        "Not acceptable",
        "Accept application/json, the only format that this API serves.",
    ),
    ProblemType(
        "request-timeout", 408, "Request took too long", "Send the whole request without pausing."
    ),
    ProblemType(
        "repository-exists",
        409,
        "Repository exists",
        "Use the existing repository, or choose another name.",
    ),
    ProblemType(
        "repository-incomplete",
        409,
        "Repository is incomplete",
        "Wait for its restore or import to finish.",
    ),
    ProblemType("token-exists", 409, "Token exists", "Choose another name, or rotate the token."),
    ProblemType("hook-exists", 409, "Hook exists", "Choose another name, or remove that hook."),
    ProblemType(
        "upgrade-blocked",
        409,
        "Upgrade blocked",
        "Start every node with the new version, then try again.",
    ),
    ProblemType(
        "node-change-refused",
        409,
        "Nodes not changed",
        "Correct the reported problem, then try again.",
    ),
    ProblemType(
        "recovery-refused",
        409,
        "Repository not recovered",
        "Correct the reported problem, then try again.",
    ),
    ProblemType(
        "ref-not-restored",
        409,
        "Ref not restored",
        "Check the ref's current value and its protection.",
    ),
    ProblemType(
        "conflict",
        409,
        "Conflict",
        "Nothing was changed. Read the current state, and base the request on it.",
    ),
    ProblemType(
        "precondition-failed",
        412,
        "Settings have changed",
        "Nothing was changed. Read them again, and retry.",
    ),
    ProblemType("body-too-large", 413, "Request body too large", "Send a smaller body."),
    ProblemType(
        "quota-exceeded",
        413,
        "Quota exceeded",
        "Free some space, or ask a cluster admin for a larger quota.",
    ),
    ProblemType(
        "target-too-long", 414, "Request target too long", "Send a shorter path and query."
    ),
    ProblemType(
        "unsupported-media-type",
        415,
        "Unsupported media type",
        "Send application/json, not compressed.",
    ),
    ProblemType(
        "wrong-host",
        421,
        "Not a name of this node",
        "Use the node's own address, or set public_url on the node.",
    ),
    ProblemType(
        "not-a-voter",
        421,
        "Forwarded request not taken",
        "The forwarding node should try another voter.",
    ),
    ProblemType("bad-name", 422, "Name refused", "Choose a valid name; see the API documentation."),
    ProblemType(
        "invalid-request",
        422,
        "Request not valid",
        "Correct the listed errors, and send the request again.",
    ),
    ProblemType(
        "bad-record",
        422,
        "Access rights not valid",
        "Nothing was changed. Correct the reported problem.",
    ),
    ProblemType(
        "name-used",
        422,
        "Name was used before",
        "Choose another name, or add reuse_name=true to the query to take this one.",
    ),
    ProblemType(
        "push-refused",
        422,
        "Push refused",
        "Nothing was changed. Check the reported rule or object.",
    ),
    ProblemType(
        "key-reused",
        422,
        "Idempotency-Key used for another request",
        "Use a new key for a new request.",
    ),
    ProblemType(
        "too-many-requests",
        429,
        "Too many requests",
        "Send fewer requests, and try again in a second.",
        1,
    ),
    ProblemType(
        "headers-too-large", 431, "Request headers too large", "Send fewer and shorter headers."
    ),
    ProblemType(
        "internal-error",
        500,
        "Internal error",
        "This is a server error; report it with the request id.",
        5,
    ),
    ProblemType(
        "no-answer",
        502,
        "No answer from a voter",
        "The outcome is unknown: check before you repeat a write.",
        1,
    ),
    ProblemType(
        "quorum-not-reached",
        503,
        "Quorum not reached",
        "Nothing was changed; it is safe to try again.",
        2,
    ),
    ProblemType(
        "read-unavailable",
        503,
        "No majority to read from",
        "Try again, or ask for X-Gitquorum-Consistency: local.",
        1,
    ),
    ProblemType(
        "version-not-reached",
        503,
        "Version not reached",
        "This node does not have that version yet; try again.",
        1,
    ),
    ProblemType(
        "address-not-recorded",
        503,
        "Address not recorded",
        "Update the other nodes that have moved.",
        2,
    ),
    ProblemType(
        "access-unknown", 503, "Access rights not known", "Try again, or ask another node.", 1
    ),
    ProblemType("not-ready", 503, "Node not ready", "Try again, or ask another node.", 2),
    ProblemType(
        "busy", 503, "Too busy", "This node has reached a concurrency limit; try again later.", 1
    ),
    ProblemType(
        "storage-failed",
        503,
        "Storage failed",
        "This node's disk is full or failing; ask another node.",
        10,
    ),
)


@dataclass(slots=True, eq=False)
class Problem(Exception):
    """One occurrence of an error.
    Any handler may raise it, and ``RequestMiddleware`` turns it into a response."""

    kind: ProblemType
    detail: str = ""
    fields: Mapping[str, Any] = field(default_factory=dict)
    headers: Mapping[str, str] = field(default_factory=dict)

    @property
    def short_detail(self) -> str:
        length_max = LOGIN_DETAIL_LENGTH_MAX if self.kind.status == 401 else DETAIL_LENGTH_MAX
        return shortened(self.detail or self.kind.advice, length_max)

    @property
    def all_headers(self) -> dict[str, str]:
        headers = dict(self.headers)
        if self.kind.retry_after_s is not None:
            headers.setdefault("Retry-After", str(self.kind.retry_after_s))
        return headers

    def response(self, *, path: str, request_id: str) -> Response:
        return Response(
            self.body(path=path, request_id=request_id),
            status_code=self.kind.status,
            headers=self.all_headers,
            media_type=CONTENT_TYPE,
        )

    def body(self, *, path: str, request_id: str) -> bytes:
        document = {
            "type": self.kind.type,
            "title": self.kind.title,
            "status": self.kind.status,
            "detail": self.short_detail,
            "instance": shortened(path, INSTANCE_LENGTH_MAX),
            "request_id": request_id,
            **self.fields,
        }
        return json.dumps(document, ensure_ascii=True).encode()


def problem(
    slug: str, detail: str = "", *, headers: Mapping[str, str] | None = None, **fields: Any
) -> Problem:
    """Creates a problem of the type ``slug``."""
    return Problem(KINDS[slug], detail, fields, headers or {})


def shown_code(code: str | Unset | None, text: str = "") -> str:
    """Returns the ``code`` field of an answer.
    Give ``text`` only if a journal may have stored it without a code."""
    if code:
        return code
    reason = received(code, text)
    return reason.value if reason else ""


def code_field(code: str | Unset) -> dict[str, Any]:
    """Returns the field ``code`` of a problem, which is absent if there is no code."""
    return {"code": code} if code else {}


def raw_answer(slug: str, detail: str) -> bytes:
    """Returns a raw HTTP/1.1 response, for errors below the ASGI layer.
    The connection is closed afterwards."""
    what = problem(slug, detail)
    request_id = new_request_id()
    body = what.body(path="/", request_id=request_id)
    lines = [
        f"HTTP/1.1 {what.kind.status} {HTTPStatus(what.kind.status).phrase}",
        f"content-type: {CONTENT_TYPE}",
        f"content-length: {len(body)}",
        f"x-request-id: {request_id}",
        "connection: close",
    ]
    if what.kind.retry_after_s is not None:
        lines.append(f"retry-after: {what.kind.retry_after_s}")
    return "\r\n".join((*lines, "", "")).encode("ascii") + body


def new_request_id() -> str:
    return secrets.token_hex(8)


def request_id_of(headers: Iterable[tuple[bytes, bytes]]) -> str:
    """Returns the client's ``X-Request-Id`` if it sent exactly one valid header.
    Otherwise generates a new id."""
    given = [value for name, value in headers if name == b"x-request-id"]
    if len(given) == 1:
        text = given[0].decode("latin-1")
        if _REQUEST_ID.fullmatch(text):
            return text
    return new_request_id()


def shortened(text: str, length_max: int) -> str:
    return text if len(text) <= length_max else text[: length_max - 1] + "…"
