"""A browser's session: the name of a credential and an end, signed by the node at which somebody signed in.

Every node can check it, and none stores it. It names a token by its SHA-256, because browsers send a cookie to all ports of a
host. The token is looked up at each request like any other, so revoking it ends the session everywhere.
"""

from base64 import urlsafe_b64decode, urlsafe_b64encode
from collections.abc import Callable

from node.access.rules import Credential
from node.protocol.ids import NodeId
from node.protocol.names import check_node_id

ACCOUNT_S = 30 * 86_400
OPERATOR_S = 3600
LENGTH_MAX = 512


def lifetime_s(credential: Credential) -> int:
    return OPERATOR_S if credential.operator else ACCOUNT_S


def begin(credential: Credential, cluster: str, node: NodeId, now_s: int, sign: Callable[[bytes], bytes]) -> str:
    """The cookie for a token or an operator. ``sign`` is the key of ``node``."""
    said = f"{node} {now_s + lifetime_s(credential)} {credential.sha256} {credential.operator or ''}".encode()
    return urlsafe_b64encode(b"%b %b" % (said, sign(_statement(cluster, said)))).decode().rstrip("=")


def credential(cookie: str, cluster: str, now_s: int, verify: Callable[[NodeId, bytes, bytes], bool]) -> Credential:
    """What it names. A cookie that is forged or has ended names nobody."""
    try:
        *words, signature = urlsafe_b64decode(cookie[:LENGTH_MAX] + "==").split(b" ", 4)
        node, ends_s, sha256, operator = (word.decode("ascii") for word in words)
        if now_s > int(ends_s) or not verify(check_node_id(node), _statement(cluster, b" ".join(words)), signature):
            return Credential()
    except ValueError:
        return Credential()
    return Credential(operator=NodeId(operator)) if operator else Credential(sha256)


def _statement(cluster: str, said: bytes) -> bytes:
    return b"gitquorum-session-v1\n%b\n%b" % (cluster.encode(), said)
