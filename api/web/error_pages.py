"""Turns exceptions into error pages."""

from dataclasses import dataclass, field

from api.authorization import refusal
from api.ranges import BAD_RANGE
from api.request_log import log_entry_of
from api.server.middleware import noted
from api.web.page_request import NotFound, Page, PageRequest
from node.cluster.membership.upgrade import UpgradeRefused
from node.common.ports.errors import BeingRepaired, Busy, RepositoryAbsent
from node.records.access.rules import AccessRefused, Ruling
from node.service.workers.html.formatting import number

NOTHING = "This page does not exist, or you do not have access to it."


@dataclass(slots=True)
class Trouble:
    title: str
    status: int
    message: str
    command: str = ""
    headers: dict[str, str] = field(default_factory=dict)


def page(req: PageRequest, error: Exception) -> Page:
    trouble = explained(req, error)
    made = req.page(
        "trouble.html",
        trouble.title,
        status=trouble.status,
        message=trouble.message,
        sign_in=trouble.status == 401 or (trouble.status == 404 and not req.signed_in),
        command=trouble.command,
    )
    made.headers |= trouble.headers
    return made


def explained(req: PageRequest, error: Exception) -> Trouble:
    """Logs the error, and removes from ``req`` a repository that the viewer may not see."""
    if isinstance(error, NotFound | RepositoryAbsent) or (
        isinstance(error, AccessRefused) and error.decision.answer is Ruling.HIDDEN
    ):
        req.found = None
        req.old = False
        return Trouble("Not found" if req.signed_in else "Sign in to see this page", 404, NOTHING)
    if isinstance(error, AccessRefused) and error.decision.answer is Ruling.UNKNOWN:
        req.found = None
        req.old = False
    what = noted(error, req.request.scope)
    scope = req.request.scope
    title = what.kind.title
    message = what.detail or what.kind.advice
    command = ""
    match error:
        case AccessRefused() if (
            error.decision.answer is Ruling.UNKNOWN and not req.service.access.known
        ):
            alone = (
                f"has had no majority for {number(req.service.contents.alone_s)} s and "
                if req.service.contents.alone_s
                else ""
            )
            message = (
                f"This node {alone}cannot check permissions. Try another node. Operators can run:"
            )
            command = "gitquorum open"
        case AccessRefused() if not req.signed_in and error.decision.answer is not Ruling.UNKNOWN:
            title = "Sign in"
            message = (
                "Sign in to see this page."
                if req.from_browser and not req.by.sha256
                else refusal(error.decision).detail
            )
        case BeingRepaired():
            title = "Being repaired"
            message = "This replica is being repaired. Try another node."
        case UpgradeRefused():
            title = "Not available yet"
        case Busy():
            message = "This node is busy. Try again in a second."
        case _ if what.kind.slug == "internal-error":
            message = (
                "Internal error. The node logged it with request id "
                f"{log_entry_of(scope).request_id}."
            )
    made = Trouble(title, what.kind.status, message, command)
    if what.kind.retry_after_s is not None:
        made.headers["retry-after"] = what.headers.get("Retry-After", str(what.kind.retry_after_s))
    if what.kind is BAD_RANGE:
        made.headers["content-range"] = what.headers["Content-Range"]
    if what.kind.status == 401:
        made.headers["www-authenticate"] = (
            "Bearer" if req.from_browser else 'Basic realm="gitquorum"'
        )
    return made
