"""The two routes of a sign-in through an issuer. A signed cookie carries the attempt, so the routes may run on different nodes.

A person who signed in this way has no token to enter again. To confirm a form that widens access, that person repeats the
sign-in in a new tab, and receives a second cookie that is valid for a few minutes.
"""

from starlette.responses import RedirectResponse, Response

from api.web import sign_in
from api.web.frame import framed
from api.web.page_request import CONFIRMATION_COOKIE, NotFound, Page, PageRequest
from node.access import sessions
from node.access.records import RecordRefused
from node.config import Issuer
from node.service.access.code_flow import Attempt, SignInRefused

ATTEMPT_COOKIE = "gitquorum-sign-in"
BACK_LENGTH_MAX = 600
"""A longer return address is dropped, because it might not fit into the cookie."""


async def start(req: PageRequest) -> Page | Response:
    """Redirects to the issuer. Pages link to this route, because their security policy stops forms that lead to other sites."""
    issuer, back, confirms = _issuer(req), sign_in.own_path(req.query("next")), req.query("confirm") and "confirm"
    callback = f"{req.site_url}/-/sign-in/{issuer.name}/callback"
    try:
        attempt, url = await req.service.sign_ins.start(issuer, callback, again=bool(confirms))
    except SignInRefused as refused:
        return sign_in.refused_page(req, back, refused)
    words = (*attempt, back if len(back) <= BACK_LENGTH_MAX else "/", confirms)
    answer = RedirectResponse(url, 303, {"cache-control": "no-store"})
    cookie = req.service.access.seal(sessions.ATTEMPT, words, sessions.ATTEMPT_S)
    return sign_in.set_cookie(req, answer, ATTEMPT_COOKIE, cookie, sessions.ATTEMPT_S)


async def finish(req: PageRequest) -> Page | Response:
    access, issuer = req.service.access, _issuer(req)
    words = access.unseal(sessions.ATTEMPT, req.request.cookies.get(ATTEMPT_COOKIE, ""))
    if words is None:
        reason = "this sign-in has expired, or was not started in this browser: sign in again"
        return sign_in.refused_page(req, "/", SignInRefused(reason))
    *attempt, back, confirms = words
    try:
        by = await req.service.sign_ins.finish(issuer, Attempt(*attempt), req.request.query_params)
        if confirms and not (by.login and req.login_words == [by.login.issuer, by.login.subject]):
            raise SignInRefused(f"this login of {issuer.name} is not the login of your session, so nothing was confirmed")
    except (SignInRefused, RecordRefused) as refused:
        return sign_in.refused_page(req, back, refused)
    if confirms:
        page = req.page("confirmed.html", "Confirmed", minutes=sessions.CONFIRMATION_S // 60)
        page.secret = True
        cookie = access.seal(sessions.CONFIRMATION, req.login_words, sessions.CONFIRMATION_S)
        answer = sign_in.set_cookie(req, await framed(req, page), CONFIRMATION_COOKIE, cookie, sessions.CONFIRMATION_S)
    else:
        answer = sign_in.with_session(req, back, by)
    return sign_in.set_cookie(req, answer, ATTEMPT_COOKIE, "", 0)


def _issuer(req: PageRequest) -> Issuer:
    if (issuer := req.service.sign_ins.issuers.get(req.parts["issuer"])) is None:
        raise NotFound
    return issuer
