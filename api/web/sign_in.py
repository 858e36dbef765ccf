"""Signing in and out. The form takes the token that git takes as password, or the word of ``gitquorum open``."""

import re
from urllib.parse import urlsplit

from starlette.responses import RedirectResponse, Response

from api.access import refusal
from api.web.look import Look, Page
from node.access import sessions
from node.access.rules import SELF, Right, Ruling
from node.ports.errors import AccessRefused

COOKIE = "gitquorum"

_OWN = re.compile(r"/(?![/\\])[!-~]{0,2000}")
"""An address of this server. Browsers take ``//host`` and ``/\\host`` for another one, and drop tabs and line ends."""


async def ask(look: Look) -> Page | Response:
    """Without ``next`` it returns to the page that linked here. So that page need not name itself, and all 404s are equal."""
    back = _own(look.query("next") or _referrer(look))
    return RedirectResponse(look.root + back, 303) if look.service.access.open else _form(look, back)


async def begin(look: Look) -> Page | Response:
    access, form = look.service.access, await look.form()
    back, secret = _own(form.get("next", "")), form.get("token", "").strip()
    if not secret:
        return _form(look, back, "Paste your token.")
    by = access.signing_in(secret)
    decision = await access.decide(by, Right.FETCH, SELF)
    if decision.answer is Ruling.UNKNOWN:
        raise AccessRefused(decision)
    if decision.answer is not Ruling.ALLOWED:
        return _form(look, back, refusal(decision).detail)
    return _with_cookie(look, back, access.begin_session(by), sessions.lifetime_s(by))


async def end(look: Look) -> Response:
    return _with_cookie(look, "/", "", 0)


def _form(look: Look, back: str, problem: str = "") -> Page:
    return look.page("sign_in.html", "Sign in", status=422 if problem else 200, tab="sign-in", back=back, problem=problem)


def _with_cookie(look: Look, to: str, value: str, for_s: int) -> Response:
    answer = RedirectResponse(look.root + to, 303, {"cache-control": "no-store"})
    secure = look.request.headers["origin"].lower().startswith("https:")
    if look.root:  # a session from before public_url had a path would outlast this one
        answer.delete_cookie(COOKIE)
    answer.set_cookie(COOKIE, value, max_age=for_s, path=look.root or "/", httponly=True, samesite="lax", secure=secure)
    return answer


def _referrer(look: Look) -> str:
    try:
        parts = urlsplit(look.request.headers.get("referer", ""))
    except ValueError:
        return ""
    hosts = look.request.headers.get("host"), urlsplit(look.config.client_url).netloc
    here = parts.netloc in hosts and parts.path.startswith(f"{look.root}/")
    return f"{parts.path.removeprefix(look.root)}?{parts.query}".rstrip("?") if here else ""


def _own(address: str) -> str:
    return address if _OWN.fullmatch(address) and not address.startswith("/-/sign-") else "/"
