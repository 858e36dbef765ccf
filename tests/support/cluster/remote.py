"""Sends the requests of ``git push`` and ``git ls-remote`` without running git, so that timings
measure only the server."""

import os
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from http.client import HTTPConnection
from urllib.parse import urlsplit

from api.git.pkt import FLUSH_PKT, pkt
from node.cli.diagnose.drill.push import CAPABILITIES, ZERO, Fate, commit, meaning

TIMEOUT_S = 120


@dataclass(frozen=True, slots=True)
class Remote:
    """A repository on a server.
    Each operation sends two requests on a new connection, and raises an error on failure."""

    url: str
    headers: Mapping[str, str]

    @property
    def git_options(self) -> list[str]:
        """Returns git options that add this client's headers, including the token, to git's first
        request."""
        return [
            word
            for name, value in self.headers.items()
            for word in ("-c", f"http.extraHeader={name}: {value}")
        ]

    def push(self, refs: Sequence[str], old: str, new: str, pack: bytes) -> None:
        first, *others = (f"{old} {new} {ref}" for ref in refs)
        commands = b"".join(pkt(line.encode()) for line in (f"{first}\0{CAPABILITIES}", *others))
        fate, said = meaning(
            self._ask("git-receive-pack", commands + FLUSH_PKT + pack, self.headers)
        )
        assert fate is Fate.ACKNOWLEDGED, f"{self.url}: {said}"

    def count_tags(self) -> int:
        question = (
            pkt(b"command=ls-refs\n") + b"0001" + pkt(b"peel\n") + pkt(b"symrefs\n") + FLUSH_PKT
        )
        return self._ask(
            "git-upload-pack", question, {**self.headers, "Git-Protocol": "version=2"}
        ).count(b" refs/tags/")

    def _ask(self, service: str, body: bytes, headers: Mapping[str, str]) -> bytes:
        parts = urlsplit(self.url)
        with closing(HTTPConnection(parts.netloc, timeout=TIMEOUT_S)) as connection:
            connection.request(
                "GET", f"{parts.path}/info/refs?service={service}", headers=dict(headers)
            )
            _answer(connection)
            kind = {"Content-Type": f"application/x-{service}-request"}
            connection.request("POST", f"{parts.path}/{service}", body, {**headers, **kind})
            return _answer(connection)


class Branch:
    """A branch that grows by one commit with each push."""

    def __init__(self, remote: Remote, name: str = "main") -> None:
        self._remote = remote
        self._ref = f"refs/heads/{name}"
        self._tip = ZERO

    def next_push(self) -> Callable[[], None]:
        """Creates one small commit now, and returns a function that pushes it."""
        old = self._tip
        self._tip, pack = commit(old, os.urandom(20).hex())
        return partial(self._remote.push, [self._ref], old, self._tip, pack)


def _answer(connection: HTTPConnection) -> bytes:
    answer = connection.getresponse()
    body = answer.read()
    assert answer.status == 200, (answer.status, body[:300])
    return body
