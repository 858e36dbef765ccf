"""Sends a refusal in a form that stock git prints.

If a POST fails, git shows only the status code. So it gets status 200, with the reason in an
``ERR`` packet for a fetch, or on the error side-band for a push. Other clients get the real status.
"""

from http import HTTPStatus

from api.git import fetch_answer, side_band
from api.git.exchange import GitExchange
from api.git.pkt import FLUSH_PKT, pkt
from api.git.receive_pack import refuse_oversized
from api.problems import Problem
from node.common.text.printable import printable_lines

REASON_BYTES_MAX = 1000

OVERSIZED_LINGER = (1024**3, 60.0)
"""How many bytes of an oversized fetch are drained, and for how long.
Git reads no response until it has sent its request."""


async def refuse(exchange: GitExchange, path: str, problem: Problem) -> None:
    asks_for_credential = problem.kind.status == HTTPStatus.UNAUTHORIZED
    in_band = exchange.stock_git and exchange.method == "POST" and not asks_for_credential
    oversized = problem.kind.slug == "body-too-large"
    reason = printable_lines(problem.detail or problem.kind.advice).encode()[:REASON_BYTES_MAX]

    if in_band and path.endswith(".git/git-upload-pack"):
        if oversized:
            exchange.linger = OVERSIZED_LINGER
        await exchange.refuse(problem, in_band=(fetch_answer.RESULT, pkt(b"ERR " + reason)))
    elif in_band and oversized:
        await refuse_oversized(exchange, problem)
    elif in_band and path.endswith(".git/git-receive-pack"):
        # No ref is reported as rejected: an earlier copy of this request may have been committed.
        body = pkt(b"\x03%b\n" % reason) + FLUSH_PKT
        await exchange.refuse(problem, in_band=(side_band.RESULT, body))
    else:
        await exchange.refuse(problem)
