"""A browser session: a reference to a credential and an expiry time, signed by the node where the user signed in.

Every node can verify a session, and no node stores it. The cookie contains only the token's SHA-256, because browsers send
cookies to all ports of a host. The token is looked up on every request, so revoking it ends the session on all nodes.
"""

from node.access.rules import Credential
from node.access.signed import Form, Sign, Verify
from node.protocol.model.ids import NodeId

ACCOUNT_S = 30 * 86_400
OPERATOR_S = 3600

_FORM = Form("session", 2)


def lifetime_s(credential: Credential) -> int:
    return OPERATOR_S if credential.operator else ACCOUNT_S


def begin(credential: Credential, cluster: str, node: NodeId, now_s: int, sign: Sign) -> str:
    """Returns the session cookie for a token or an operator. ``sign`` uses the key of ``node``."""
    return _FORM.seal((credential.sha256, credential.operator or ""), cluster, node, now_s + lifetime_s(credential), sign)


def credential(cookie: str, cluster: str, now_s: int, verify: Verify) -> Credential:
    """Returns the credential that the cookie refers to. A forged or expired cookie yields an anonymous credential."""
    sha256, operator = _FORM.open(cookie, cluster, now_s, verify) or ("", "")
    return Credential(operator=NodeId(operator)) if operator else Credential(sha256)
