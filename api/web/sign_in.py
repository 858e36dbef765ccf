"""Signing in and out. The form accepts a token or JWT that git uses as its password, or the secret from ``gitquorum open``."""

import re
from urllib.parse import urlsplit

from starlette.responses import RedirectResponse, Response

from api.authorization import refusal
from api.request_log import log_entry_of
from api.web.page_request import Page, PageRequest
from node.access import logins, sessions
from node.access.rules import SELF, Credential, Right, Ruling
from node.ports.errors import AccessRefused
from node.service.access.code_flow import IssuerUnavailable, SignInRefused

COOKIE = "gitquorum"

_OWN = re.compile(r"/(?![/\\])[!-~]{0,2000}")
"""Matches a path on this server. Browsers treat ``//host`` and ``/\\host`` as another host, and strip tabs and newlines."""


async def ask(req: PageRequest) -> Page | Response:
    """Shows the form. ``next`` defaults to the referrer, so that pages need not embed their URL and all 404s are identical."""
    back = own_path(req.query("next") or _referrer(req))
    return RedirectResponse(req.root + back, 303) if req.service.access.open else _form(req, back)


async def begin(req: PageRequest) -> Page | Response:
    access, form = req.service.access, await req.form()
    back, secret = own_path(form.get("next", "")), form.get("token", "").strip()
    if not secret:
        return _form(req, back, "Paste your token.")
    if logins.is_jwt(secret) and not access.open:
        try:
            return with_session(req, back, await req.service.sign_ins.pasted(secret))
        except SignInRefused as refused:
            return _form(req, back, _sentence(refused))
    by = access.signing_in(secret)
    decision = await access.decide(by, Right.FETCH, SELF)
    if decision.answer is Ruling.UNKNOWN:
        raise AccessRefused(decision)
    if decision.answer is not Ruling.ALLOWED:
        return _form(req, back, refusal(decision).detail)
    return with_session(req, back, by)


async def end(req: PageRequest) -> Response:
    return with_session(req, "/", None)


def refused_page(req: PageRequest, back: str, error: Exception) -> Page:
    """Shows the form again after a sign-in through an issuer has failed."""
    log_entry_of(req.request.scope).record("refused", str(error))
    status = 503 if isinstance(error, IssuerUnavailable) else 422
    return req.page("sign_in.html", "Sign in", status=status, tab="sign-in", back=back, problem="", failure=_sentence(error))


def with_session(req: PageRequest, to: str, by: Credential | None) -> Response:
    """Redirects to a path on this server, and starts a session for ``by``. With ``None``, it ends the session."""
    answer = RedirectResponse(req.root + to, 303, {"cache-control": "no-store"})
    if req.root:  # also delete a cookie from before public_url had a path; otherwise the user would stay signed in
        answer.delete_cookie(COOKIE)
    value, for_s = (req.service.access.begin_session(by), sessions.lifetime_s(by)) if by else ("", 0)
    return set_cookie(req, answer, COOKIE, value, for_s)


def set_cookie(req: PageRequest, answer: Response, name: str, value: str, for_s: int) -> Response:
    site = req.request.headers["origin"] if req.request.method == "POST" else req.site_url
    secure = site.lower().startswith("https:")
    answer.set_cookie(name, value, max_age=for_s, path=req.root or "/", httponly=True, samesite="lax", secure=secure)
    return answer


def _form(req: PageRequest, back: str, problem: str = "") -> Page:
    status = 422 if problem else 200
    return req.page("sign_in.html", "Sign in", status=status, tab="sign-in", back=back, problem=problem, failure="")


def _sentence(error: Exception) -> str:
    """Returns the message without a final period, which would become part of a command at its end."""
    return f"Not signed in: {error}"


def _referrer(req: PageRequest) -> str:
    try:
        parts = urlsplit(req.request.headers.get("referer", ""))
    except ValueError:
        return ""
    hosts = req.request.headers.get("host"), urlsplit(req.config.client_url).netloc
    here = parts.netloc in hosts and parts.path.startswith(f"{req.root}/")
    return f"{parts.path.removeprefix(req.root)}?{parts.query}".rstrip("?") if here else ""


def own_path(address: str) -> str:
    return address if _OWN.fullmatch(address) and not address.startswith("/-/sign-") else "/"
