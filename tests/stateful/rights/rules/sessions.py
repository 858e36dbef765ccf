"""Browser sessions. One that was signed out stays ended, whatever happens to the cluster."""

from tests.stateful.cluster import NODES
from tests.stateful.rights.rules import rule
from tests.stateful.scenario import NoEffect, require

CHECKED_MAX = 4


@rule(2)
def sign_out(s):
    tokens = [each for each in s.credentials() if each.kind == "token"]
    form = f"token={s.secret_of(s.pick(tokens))}".encode()
    kept, ended = (_sign_in(s, form) for _ in range(2))
    answer = _send(s, "POST", "/-/sign-out", ended)
    require(answer.status == 303, f"a sign-out is answered with {answer}")
    s.ended_sessions.append(ended)
    require(_works(s, kept), "a sign-out has ended another session")
    for cookie in s.ended_sessions[-CHECKED_MAX:]:
        require(not _works(s, cookie), "a session works after its sign-out")


def _sign_in(s, form):
    answer = _send(s, "POST", "/-/sign-in", body=form)
    if answer.status != 303:
        raise NoEffect  # the node may not know the token yet
    return answer.headers.get("Set-Cookie").partition(";")[0]


def _works(s, cookie):
    return _send(s, "GET", "/-/account", cookie).ok


def _send(s, method, path, cookie=None, body=None):
    headers = {
        "Authorization": None,
        "Accept": "text/html",
        "Origin": s.cluster.node(NODES[0]).url,
        "Cookie": cookie,
    }
    return s.cluster.call(NODES[0], method, path, body, headers)
