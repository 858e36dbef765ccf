"""Signing in and out. Users sign in with a token, a JWT, the secret from ``gitquorum open``, or
through an issuer.

A sign-in through an issuer keeps its state in a signed cookie, so its two routes may run on
different nodes. Such a session has no token to re-enter. To confirm a form that widens access, the
user signs in again, and gets a second, short-lived cookie.
"""

import re
from contextlib import suppress
from urllib.parse import unquote, urlencode, urlsplit

from starlette.responses import RedirectResponse, Response

from api.request_log import log_entry_of
from api.server.middleware import noted
from api.web.frame import framed
from api.web.page_request import CONFIRMATION_COOKIE, NotFound, Page, PageRequest
from node.common.ports.errors import NodeError
from node.config import Issuer
from node.records.access.credentials import sessions
from node.records.access.records import RecordRefused
from node.records.access.rules import ANONYMOUS, Credential
from node.service.access.code_flow import Attempt, SignInRefused, SignInUnavailable

COOKIE = "gitquorum"
ATTEMPT_COOKIE = "gitquorum-sign-in"
BACK_LENGTH_MAX = 600
"""A sign-in through an issuer stores the return URL in a cookie.
A URL above this length is dropped, as it might not fit."""

_OWN = re.compile(r"/(?![/\\])[!-~]{0,2000}")
"""Matches a path on this server.
Browsers treat ``//host`` and ``/\\host`` as another host, and strip tabs and newlines."""
_DOWNLOAD = re.compile(
    r"/[^/]+/[^/]+/(?:(?:raw|media|archive|releases/(?:latest/)?download)/"
    r"|(?:tar|zip)ball|commit/.+\.patch$|settings/reviews\.csv)"
)
"""Matches the routes whose answer a browser may save instead of showing it."""


async def ask(req: PageRequest) -> Page | Response:
    """Shows the form. ``next`` defaults to the referrer, so that pages need not embed their URL and
    all 404s are identical."""
    back = _own(req.query("next") or _referrer(req))
    if req.service.access.open:
        return RedirectResponse(req.root + back, 303)
    if req.signed_in and req.query("done") and _DOWNLOAD.match(back):
        return _download(req, back)
    return _form(req, back)


def _download(req: PageRequest, address: str) -> Page:
    file = unquote(urlsplit(address).path).rpartition("/")[2]
    page = req.page("signed_in.html", "Signed in", address=req.root + address, file=file)
    page.headers["refresh"] = f"0; url={req.root}{address}"
    return page


async def begin(req: PageRequest) -> Page | Response:
    form = await req.form()
    back = _own(form.get("next", ""))
    secret = form.get("token", "").strip()
    if not secret:
        return _form(req, back, 422, problem="Paste your token.")
    try:
        return await _signed_in(req, back, await req.service.sign_ins.pasted(secret))
    except SignInRefused as refused:
        _log_failure(req, refused)
        return _form(req, back, 422, problem=f"Not signed in: {refused}")


async def end(req: PageRequest) -> Page | Response:
    """If the session may not have ended, the browser keeps its cookie, so that it can try again."""
    try:
        has_ended = await _end_session(req)
    except NodeError as error:
        failure = noted(error, req.request.scope).detail or str(error)
        return req.page("sign_out.html", "Not signed out", status=503, failure=failure)
    if has_ended:
        return without_cookie(req)
    req.by = Credential()
    req.who = ANONYMOUS
    page = req.page("sign_out.html", "Signed out in this browser", failure="")
    return _with_session(req, await framed(req, page), None)


def without_cookie(req: PageRequest) -> Response:
    """Deletes the cookie of a session that has ended, and leads to the front page."""
    return _with_session(req, _redirect(req, "/"), None)


async def _end_session(req: PageRequest) -> bool:
    return await req.service.sign_ins.sign_outs.end(req.request.cookies.get(COOKIE, ""))


async def _signed_in(req: PageRequest, to: str, by: Credential) -> Response:
    """Also ends the session that the new one replaces, which no sign-out could reach afterwards.
    An operator does not wait for that, and may be signing in because there is no majority."""
    if _DOWNLOAD.match(to):  # the browser would go on showing the form
        to = f"/-/sign-in?{urlencode({'next': to, 'done': 1})}"
    answer = _with_session(req, _redirect(req, to), by)
    if req.by.session and not by.operator:
        with suppress(NodeError):
            await _end_session(req)
    return answer


async def go_to_issuer(req: PageRequest) -> Page | Response:
    """Redirects to the issuer.
    Pages reach this route by a link, because their CSP blocks forms that lead to another site."""
    issuer = _issuer(req)
    back = _own(req.query("next"))
    confirms = req.query("confirm") and "confirm"
    callback = f"{req.issuer_site_url}/-/sign-in/{issuer.name}/callback"
    try:
        attempt, url = await req.service.sign_ins.start(issuer, callback, again=bool(confirms))
    except SignInRefused as refused:
        return _refused(req, back, refused)
    words = (*attempt, back if len(back) <= BACK_LENGTH_MAX else "/", confirms)
    answer = RedirectResponse(url, 303, {"cache-control": "no-store"})
    cookie = req.service.access.seal(sessions.ATTEMPT, words, sessions.ATTEMPT_S)
    return _set_cookie(req, answer, ATTEMPT_COOKIE, cookie, sessions.ATTEMPT_S)


async def return_from_issuer(req: PageRequest) -> Page | Response:
    access = req.service.access
    issuer = _issuer(req)
    words = access.unseal(sessions.ATTEMPT, req.request.cookies.get(ATTEMPT_COOKIE, ""))
    if words is None:
        reason = "this sign-in has expired, or was not started in this browser: sign in again"
        return _refused(req, "/", SignInRefused(reason))
    *attempt, back, confirms = words
    try:
        by = await req.service.sign_ins.finish(
            issuer, Attempt(*attempt), req.request.query_params, again=bool(confirms)
        )
        if confirms and not (by.login and req.login_words == [by.login.issuer, by.login.subject]):
            raise SignInRefused(
                f"nothing was confirmed: your {issuer.name} login does not match "
                "your current session"
            )
    except (SignInRefused, RecordRefused) as refused:
        return _refused(req, back, refused)
    if confirms:
        is_dated = by.login is not None and "auth_time" in dict(by.login.claims)
        page = req.page(
            "confirmed.html",
            "Confirmed",
            secret=True,
            minutes=sessions.CONFIRMATION_S // 60,
            is_dated=is_dated,
        )
        cookie = access.seal(sessions.CONFIRMATION, req.login_words, sessions.CONFIRMATION_S)
        answer = _set_cookie(
            req, await framed(req, page), CONFIRMATION_COOKIE, cookie, sessions.CONFIRMATION_S
        )
    else:
        answer = await _signed_in(req, back, by)
    return _set_cookie(req, answer, ATTEMPT_COOKIE, "", 0)


def _issuer(req: PageRequest) -> Issuer:
    if (issuer := req.service.sign_ins.issuers.get(req.parts["issuer"])) is None:
        raise NotFound
    return issuer


def _refused(req: PageRequest, back: str, error: Exception) -> Page:
    """Shows the form again after a failed sign-in.
    The message gets no final period, because it may end in a command."""
    _log_failure(req, error)
    return _form(
        req,
        back,
        503 if isinstance(error, SignInUnavailable) else 422,
        failure=f"Not signed in: {error}",
    )


def _log_failure(req: PageRequest, error: Exception) -> None:
    log_entry = log_entry_of(req.request.scope)
    log_entry.sign_in_failed = not isinstance(error, SignInUnavailable)
    log_entry.record("refused" if log_entry.sign_in_failed else "failed", str(error))


def _form(
    req: PageRequest, back: str, status: int = 200, *, problem: str = "", failure: str = ""
) -> Page:
    return req.page(
        "sign_in.html",
        "Sign in",
        status=status,
        tab="sign-in",
        issuers=list(req.service.sign_ins.issuers),
        back=back,
        problem=problem,
        failure=failure,
    )


def _redirect(req: PageRequest, to: str) -> Response:
    return RedirectResponse(req.root + to, 303, {"cache-control": "no-store"})


def _with_session(req: PageRequest, answer: Response, by: Credential | None) -> Response:
    """Sets the cookie of a new session for ``by``, or deletes the cookie if ``by`` is ``None``."""
    # public_url may once have had no path; a cookie from that time would keep the user signed in.
    if req.root:
        answer.delete_cookie(COOKIE)
    if CONFIRMATION_COOKIE in req.request.cookies:  # a confirmation must not outlive its session
        _set_cookie(req, answer, CONFIRMATION_COOKIE, "", 0)
    value, for_s = (
        (req.service.access.begin_session(by), sessions.lifetime_s(by)) if by else ("", 0)
    )
    return _set_cookie(req, answer, COOKIE, value, for_s)


def _set_cookie(req: PageRequest, answer: Response, name: str, value: str, for_s: int) -> Response:
    site = req.request.headers["origin"] if req.request.method == "POST" else req.issuer_site_url
    secure = site.lower().startswith("https:")
    answer.set_cookie(
        name,
        value,
        max_age=for_s,
        path=req.root or "/",
        httponly=True,
        samesite="lax",
        secure=secure,
    )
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
