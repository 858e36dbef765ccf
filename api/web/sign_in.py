"""Signing in and out. The form accepts the token that git uses as its password, or the secret from ``gitquorum open``."""

import re
from urllib.parse import urlsplit

from starlette.responses import RedirectResponse, Response

from api.authorization import refusal
from api.web.page_request import Page, PageRequest
from node.access import sessions
from node.access.rules import SELF, Right, Ruling
from node.ports.errors import AccessRefused

COOKIE = "gitquorum"

_OWN = re.compile(r"/(?![/\\])[!-~]{0,2000}")
"""Matches a path on this server. Browsers treat ``//host`` and ``/\\host`` as another host, and strip tabs and newlines."""


async def ask(req: PageRequest) -> Page | Response:
    """Shows the form. ``next`` defaults to the referrer, so that pages need not embed their URL and all 404s are identical."""
    back = _own(req.query("next") or _referrer(req))
    return RedirectResponse(req.root + back, 303) if req.service.access.open else _form(req, back)


async def begin(req: PageRequest) -> Page | Response:
    access, form = req.service.access, await req.form()
    back, secret = _own(form.get("next", "")), form.get("token", "").strip()
    if not secret:
        return _form(req, back, "Paste your token.")
    by = access.signing_in(secret)
    decision = await access.decide(by, Right.FETCH, SELF)
    if decision.answer is Ruling.UNKNOWN:
        raise AccessRefused(decision)
    if decision.answer is not Ruling.ALLOWED:
        return _form(req, back, refusal(decision).detail)
    return _with_cookie(req, back, access.begin_session(by), sessions.lifetime_s(by))


async def end(req: PageRequest) -> Response:
    return _with_cookie(req, "/", "", 0)


def _form(req: PageRequest, back: str, problem: str = "") -> Page:
    return req.page("sign_in.html", "Sign in", status=422 if problem else 200, tab="sign-in", back=back, problem=problem)


def _with_cookie(req: PageRequest, to: str, value: str, for_s: int) -> Response:
    answer = RedirectResponse(req.root + to, 303, {"cache-control": "no-store"})
    secure = req.request.headers["origin"].lower().startswith("https:")
    if req.root:  # also delete a cookie from before public_url had a path; otherwise the user would stay signed in
        answer.delete_cookie(COOKIE)
    answer.set_cookie(COOKIE, value, max_age=for_s, path=req.root or "/", httponly=True, samesite="lax", secure=secure)
    return answer


def _referrer(req: PageRequest) -> str:
    try:
        parts = urlsplit(req.request.headers.get("referer", ""))
    except ValueError:
        return ""
    hosts = req.request.headers.get("host"), urlsplit(req.config.client_url).netloc
    here = parts.netloc in hosts and parts.path.startswith(f"{req.root}/")
    return f"{parts.path.removeprefix(req.root)}?{parts.query}".rstrip("?") if here else ""


def _own(address: str) -> str:
    return address if _OWN.fullmatch(address) and not address.startswith("/-/sign-") else "/"
