"""What a page says instead of what was asked for."""

from api.access import refusal
from api.server.edge import noted
from api.visits import visit_of
from api.web.look import Look, Nothing, Page
from node.access.rules import Ruling
from node.pages.html import number
from node.ports.errors import AccessRefused, Busy, ReadUnavailable, RepositoryAbsent

NOTHING = "There is nothing here, or you may not see it."


def page(look: Look, error: Exception) -> Page:
    if isinstance(error, Nothing | RepositoryAbsent) or (
        isinstance(error, AccessRefused) and error.decision.answer is Ruling.HIDDEN
    ):
        look.found, look.old = None, False
        return look.page("trouble.html", "Not found", status=404, said=NOTHING, sign_in=not look.signed_in, command="")
    if isinstance(error, AccessRefused) and error.decision.answer is Ruling.UNKNOWN:
        look.found, look.old = None, False
    what, scope = noted(error, look.request.scope), look.request.scope
    title, said, command = what.kind.title, what.detail or what.kind.advice, ""
    match error:
        case AccessRefused() if error.decision.answer is Ruling.UNKNOWN and not look.service.access.known:
            alone = (
                f"has been alone for {number(look.service.contents.alone_s)} s and " if look.service.contents.alone_s else ""
            )
            said, command = f"This node {alone}no longer knows who may see this. Try another one. Operators:", "gitquorum open"
        case AccessRefused() if not look.signed_in:
            title, said = (
                "Sign in",
                "Sign in to see this page." if look.from_browser and not look.by.sha256 else refusal(error.decision).detail,
            )
        case ReadUnavailable() if "set aside" in str(error) or "repair" in str(error):
            title, said = "Being repaired", "This copy is being repaired. Another node has it."
        case Busy():
            said = "Too many pages are being made right now. Try again in a second."
        case _ if what.kind.slug == "internal-error":
            said = f"This is our fault. The node's log has it under {visit_of(scope).request_id}."
    made = look.page(
        "trouble.html", title, status=what.kind.status, said=said, sign_in=what.kind.status == 401, command=command
    )
    if what.kind.retry_after_s is not None:
        made.headers["retry-after"] = what.headers.get("Retry-After", str(what.kind.retry_after_s))
    if what.kind.status == 401:
        made.headers["www-authenticate"] = "Bearer" if look.from_browser else 'Basic realm="gitquorum"'
    return made
