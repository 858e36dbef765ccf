"""Turns exceptions into error pages."""

from api.authorization import refusal
from api.ranges import BAD_RANGE
from api.request_log import log_entry_of
from api.server.middleware import noted
from api.web.page_request import NotFound, Page, PageRequest
from node.access.rules import Ruling
from node.ports.errors import AccessRefused, BeingRepaired, Busy, RepositoryAbsent
from node.workers.html.formatting import number

NOTHING = "This page does not exist, or you do not have access to it."


def page(req: PageRequest, error: Exception) -> Page:
    if isinstance(error, NotFound | RepositoryAbsent) or (
        isinstance(error, AccessRefused) and error.decision.answer is Ruling.HIDDEN
    ):
        req.found = None
        req.old = False
        return req.page(
            "trouble.html",
            "Not found",
            status=404,
            message=NOTHING,
            sign_in=not req.signed_in,
            command="",
        )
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
        case Busy():
            message = "This node is busy. Try again in a second."
        case _ if what.kind.slug == "internal-error":
            message = (
                "Internal error. The node logged it with request id "
                f"{log_entry_of(scope).request_id}."
            )
    made = req.page(
        "trouble.html",
        title,
        status=what.kind.status,
        message=message,
        sign_in=what.kind.status == 401,
        command=command,
    )
    if what.kind.retry_after_s is not None:
        made.headers["retry-after"] = what.headers.get("Retry-After", str(what.kind.retry_after_s))
    if what.kind is BAD_RANGE:
        made.headers["content-range"] = what.headers["Content-Range"]
    if what.kind.status == 401:
        made.headers["www-authenticate"] = (
            "Bearer" if req.from_browser else 'Basic realm="gitquorum"'
        )
    return made
