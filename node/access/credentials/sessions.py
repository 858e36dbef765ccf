"""Browser sessions. A session cookie identifies a credential and has an expiry time. The issuing
node signs the cookie.

Every node can verify a session, and no node stores it. The cookie contains only the token's
SHA-256, because browsers send cookies to all ports of a host. The token is looked up on every
request, so revoking it ends the session on all nodes. For a company login, the cookie contains the
issuer and the subject. The linked account is also looked up on every request.
"""

from urllib.parse import quote, unquote

from node.access.credentials.logins import CLOCKS_S
from node.access.credentials.signed import Form, Sign, Verify
from node.access.rules import UNDECIDED_EXPIRY, Credential, Login
from node.protocol.model.ids import NodeId
from node.protocol.model.times import Now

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

_FORM = Form("session", 2)
_LOGIN = Form("login", 3)


def lifetime_s(credential: Credential) -> int:
    if credential.operator:
        return OPERATOR_S
    return LOGIN_S if credential.login else ACCOUNT_S


def begin(credential: Credential, cluster: str, node: NodeId, now_s: int, sign: Sign) -> str:
    """Returns a session cookie for a token, a login or an operator.
    The cookie is signed with the node's key."""
    ends_s = now_s + lifetime_s(credential)
    if (login := credential.login) is None:
        return _FORM.seal(
            (credential.sha256, credential.operator or ""), cluster, node, ends_s, sign
        )
    # The user signed in by pasting a JWT, so the session must end when the JWT expires.
    if credential.sha256:
        ends_s = min(ends_s, int(float(dict(login.claims)["exp"])) + CLOCKS_S)
    return _LOGIN.seal(
        (credential.sha256, login.issuer, quote(login.subject)), cluster, node, ends_s, sign
    )


def credential(cookie: str, cluster: str, now: Now, verify: Verify) -> Credential:
    """Returns the credential that the cookie refers to.
    A forged or expired cookie yields an anonymous credential."""
    payload = _FORM.open(cookie, cluster, now.earliest_ms, verify)
    if payload:
        sha256, operator = payload.words
        by = Credential(operator=NodeId(operator)) if operator else Credential(sha256)
    elif payload := _LOGIN.open(cookie, cluster, now.earliest_ms, verify):
        sha256, issuer, subject = payload.words
        by = Credential(sha256, login=Login(issuer, unquote(subject), frozenset()))
    else:
        return Credential()
    # A fast clock has issued the cookie.
    if payload.ends_ms > now.latest_ms + 1000 * (lifetime_s(by) + CLOCKS_S):
        return Credential()
    # See ``operators.py``.
    by_own_clock = by.operator and 0 < payload.ends_ms - now.best_ms <= 1000 * (
        OPERATOR_S + CLOCKS_S
    )
    return by if now.ahead(payload.ends_ms) or by_own_clock else Credential(unsure=UNDECIDED_EXPIRY)
