"""Browser sessions. A session cookie identifies a credential and has an expiry time. The issuing
node signs the cookie.

Every node can verify a session, and only its end is stored (``sign_outs.py``). The cookie contains
only the token's SHA-256, because browsers send cookies to all ports of a host. The token is looked
up on every request, so revoking it ends the session on all nodes. For a company login, the cookie
contains the issuer and the subject. The linked account is also looked up on every request.
"""

from urllib.parse import quote, unquote

from node.protocol.model.ids import NodeId
from node.protocol.model.times import Now
from node.records.access.credentials.logins import CLOCKS_S
from node.records.access.credentials.sign_outs import Session
from node.records.access.credentials.signed import Form, Sign, Verify
from node.records.access.rules import UNDECIDED_EXPIRY, Credential, Login

ACCOUNT_S = 30 * 86_400
OPERATOR_S = 3600
LOGIN_S = 12 * 3600
"""The lifetime of a login session.
It is short, as removals and group changes at the issuer are seen only at sign-in."""

ATTEMPT = Form("sign-in", 7)
"""The cookie for a sign-in in progress at an issuer (``api/web/account/sign_in.py``)."""
ATTEMPT_S = 600

CONFIRMATION = Form("confirmation", 2)
"""The cookie that proves that the user has just signed in again.
Forms that widen access require it."""
CONFIRMATION_S = 300

_FORM = Form("named-session", 5)
_UNNAMED = Form("session", 2)
_UNNAMED_LOGIN = Form("login", 3)
"""Before ``Feature.SIGN_OUTS``, a cookie names no ``Session``, and nobody can end it."""


def lifetime_s(credential: Credential) -> int:
    if credential.operator:
        return OPERATOR_S
    return LOGIN_S if credential.login else ACCOUNT_S


def begin(credential: Credential, cluster: str, node: NodeId, now_s: int, sign: Sign) -> str:
    """Returns a session cookie for a token, a login or an operator.
    The cookie is signed with the node's key."""
    ends_s = now_s + lifetime_s(credential)
    login = credential.login
    # The user signed in by pasting a JWT, so the session must end when the JWT expires.
    if login and credential.sha256:
        ends_s = min(ends_s, int(float(dict(login.claims)["exp"])) + CLOCKS_S)

    operator = credential.operator or ""
    issuer, subject = (login.issuer, quote(login.subject)) if login else ("", "")
    if credential.session:
        words = credential.sha256, operator, issuer, subject, credential.session.word
        return _FORM.seal(words, cluster, node, ends_s, sign)
    if login:
        return _UNNAMED_LOGIN.seal(
            (credential.sha256, issuer, subject), cluster, node, ends_s, sign
        )
    return _UNNAMED.seal((credential.sha256, operator), cluster, node, ends_s, sign)


def opened(cookie: str, cluster: str, now: Now, verify: Verify) -> tuple[Credential, int] | None:
    """Returns what a cookie refers to, and when it ends.
    Returns ``None`` if it is forged, or has certainly expired."""
    session = None
    operator = issuer = subject = ""
    if payload := _FORM.open(cookie, cluster, now.earliest_ms, verify):
        sha256, operator, issuer, subject, word = payload.words
        session = Session.of(word, payload.ends_ms)
    elif payload := _UNNAMED.open(cookie, cluster, now.earliest_ms, verify):
        sha256, operator = payload.words
    elif payload := _UNNAMED_LOGIN.open(cookie, cluster, now.earliest_ms, verify):
        sha256, issuer, subject = payload.words
    else:
        return None
    login = Login(issuer, unquote(subject), frozenset()) if issuer else None
    by = Credential(sha256, NodeId(operator) if operator else None, login, session=session)
    return by, payload.ends_ms


def credential(cookie: str, cluster: str, now: Now, verify: Verify) -> Credential:
    """Returns the credential that the cookie refers to.
    A forged or expired cookie yields an anonymous credential."""
    found = opened(cookie, cluster, now, verify)
    if found is None:
        return Credential()
    by, ends_ms = found
    # A fast clock has issued the cookie.
    if ends_ms > now.latest_ms + 1000 * (lifetime_s(by) + CLOCKS_S):
        return Credential()
    # See ``operators.py``.
    by_own_clock = by.operator and 0 < ends_ms - now.best_ms <= 1000 * (OPERATOR_S + CLOCKS_S)
    return (
        by
        if now.ahead(ends_ms) or by_own_clock
        else Credential(unsure=UNDECIDED_EXPIRY, session=by.session)
    )
