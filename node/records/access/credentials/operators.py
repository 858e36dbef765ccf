"""An operator is any user who can read a node's private key. Operators need no record, quorum or
broker, so they have access before the first account exists and after the last token is lost.

The key signs a secret that is valid for a few minutes, either on one node or on all nodes. Commands
send a different secret to each node. If another process listens on a stopped node's port, it
therefore captures a secret that no other node accepts. The secret grants no new power, because
whoever holds the key can already vote.

Operators must be able to repair a node whose clocks cannot decide. Such a node therefore also
accepts a secret that is valid by its own clock. No other credential has this exception.
"""

from base64 import urlsafe_b64encode
from binascii import URLSAFE_BASE64_ALPHABET, a2b_base64
from collections.abc import Callable
from datetime import UTC, datetime

from node.protocol.model.ids import NodeId
from node.protocol.model.names import NameRefused, check_node_id
from node.protocol.model.reasons import Reason
from node.protocol.model.times import Now
from node.records.access.rules import Credential

PREFIX = "gqo_"
VALID_S = 600
"""How far a secret's timestamp may be from the node's clock, in either direction."""
LENGTH_MAX = 512

PAGE = NodeId(":page")
"""A pseudo node id.
A secret addressed to this id is accepted only by the web UI's sign-in form, on any node."""
PAGE_VALID_S = 60


def secret(
    cluster: str, node: NodeId, now_s: int, sign: Callable[[bytes], bytes], to: str = ""
) -> str:
    """Creates an operator secret, signed with the node's key.
    If ``to`` names a node, only that node accepts the secret."""
    signature = sign(_statement(cluster, node, now_s, to))
    return (
        PREFIX
        + urlsafe_b64encode(
            b"%b %d %b %b" % (node.encode(), now_s, to.encode(), signature)
        ).decode()
    )


def credential(
    text: str, cluster: str, me: NodeId, now: Now, verify: Callable[[NodeId, bytes, bytes], bool]
) -> Credential:
    """Returns the credential of a secret that begins with ``PREFIX``.
    ``me`` is this node; ``verify`` checks a signature."""
    try:
        if len(text) > LENGTH_MAX:
            raise ValueError("too long")
        encoded = text.removeprefix(PREFIX)
        decoded = a2b_base64(encoded, alphabet=URLSAFE_BASE64_ALPHABET, padded=False)
        name, at, to_, signature = decoded.split(b" ", 3)
        node = check_node_id(name.decode("ascii"))
        at_s = int(at)
        to = to_.decode("ascii")
    except ValueError, NameRefused:
        return Credential(flaw="this is not a valid operator's secret: copy all of it")
    if not verify(node, _statement(cluster, node, at_s, to), signature):
        flaw = f"this operator's secret was not made with a key that {node} has in this cluster"
        return Credential(flaw=Reason.KEY_UNKNOWN.worded(flaw))
    if (to == PAGE) != (me == PAGE):
        return Credential(
            flaw=(
                "operators sign in to the web UI with the code from gitquorum open, "
                "which works nowhere else"
            )
        )
    if to not in ("", me):
        return Credential(
            flaw=(
                f"this operator's secret is for {to}, and this is {me}: "
                "make one with gitquorum token operator"
            )
        )
    at_ms = 1000 * at_s
    valid_ms = 1000 * (PAGE_VALID_S if me == PAGE else VALID_S) + 999
    if any(abs(now_ms - at_ms) <= valid_ms for now_ms in (now.latest_ms, now.best_ms)):
        return Credential(operator=node)
    made, here = (
        datetime.fromtimestamp(each, UTC).strftime("%Y-%m-%d %H:%M:%S UTC")
        for each in (at_s, now.best_ms // 1000)
    )
    reason = (
        f"this operator's secret was made at {made}, but this node's time is {here}: "
        "make a new one, or fix the clocks"
    )
    return (
        Credential(flaw=reason)
        if now.passed(at_ms + valid_ms) or now.ahead(at_ms - valid_ms)
        else Credential(unsure=reason)
    )


def _statement(cluster: str, node: NodeId, at_s: int, to: str) -> bytes:
    return f"gitquorum-operator-v1\n{cluster}\n{node}\n{at_s}\n{to}".encode()
