"""Creates accounts on a real cluster, and pushes histories with stock git.
Used by tests, screenshots and benchmarks."""

import random
from collections.abc import Mapping
from dataclasses import dataclass
from http.client import HTTPConnection
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import msgspec

from node.cli.client.rest import request
from node.records.access.credentials.tokens import Token, new_secret, sha256_of
from node.records.access.records import User
from tests.support.cluster.harness import Ran, git
from tests.support.cluster.lab import Lab

Files = Mapping[str, str | bytes | None]
"""File contents by path; ``None`` removes the file.
Surrogates in a path stand for bytes that are not UTF-8."""


def edit(cluster: Lab, records: Mapping[str, object]) -> None:
    """Patches access records as an operator."""
    answer = request(cluster.node(1).url, "PATCH", "/access", body=records)
    assert answer.ok, answer


@dataclass(frozen=True)
class Person:
    cluster: Lab
    name: str
    token: str

    @classmethod
    def add(cls, cluster: Lab, name: str, *, admin: bool = False) -> Person:
        token = new_secret(random.randbytes(24))
        edit(
            cluster,
            {
                name: msgspec.to_builtins(
                    User(admin=admin, tokens={"laptop": Token(sha256_of(token), "all")})
                )
            },
        )
        return cls(cluster, name, token)

    def cookie(self) -> str:
        """Signs in, and returns the value of the session cookie."""
        url = self.cluster.node(1).url
        connection = HTTPConnection(url.removeprefix("http://"), timeout=30)
        try:
            headers = {
                "Accept": "text/html",
                "Origin": url,
                "Content-Type": "application/x-www-form-urlencoded",
            }
            connection.request("POST", "/-/sign-in", urlencode({"token": self.token}), headers)
            return (
                connection.getresponse().headers["Set-Cookie"].partition(";")[0].partition("=")[2]
            )
        finally:
            connection.close()

    def call(self, method: str, path: str, body: object = None) -> Any:
        """Sends a request to a path below ``/api/v3/repos/``, and returns the answer's body."""
        headers = {"Authorization": f"Bearer {self.token}"}
        url = self.cluster.node(1).url
        path = f"/api/v3/repos/{path}"
        answer = request(url, method, path, body=body, headers=headers, timeout_s=60, unknown=True)
        assert answer.ok, answer
        return answer.body

    def push(self, folder: Path, repository: str, *refspecs: str, ok: bool = True) -> Ran:
        """Pushes ``refspecs``, or every ref if none is given."""
        url = self.cluster.node(1).url.replace("://", f"://{self.name}:{self.token}@")
        return git(
            "push",
            f"{url}/{repository}.git",
            *(refspecs or ["refs/*:refs/*"]),
            cwd=folder,
            ok=ok,
            timeout_s=600,
        )


class History:
    """Builds commits for ``git fast-import``. The commits are numbered from 1."""

    def __init__(self) -> None:
        self._script: list[bytes] = []
        self.count = 0

    def commit(
        self,
        message: str,
        files: Files,
        *,
        at: int = 1_700_000_000,
        by: str = "Ada",
        branch: str = "main",
        onto: int = 0,
    ) -> int:
        self.count += 1
        head = (
            f"commit refs/heads/{branch}\nmark :{self.count}\n"
            f"committer {by} <someone@example.org> {at} +0000\n"
        )
        self._script += [head.encode(), _data(message), b"from :%d\n" % onto if onto else b""]
        for path, content in files.items():
            quoted = b'"%b"' % b"".join(
                b"\\%03o" % byte for byte in path.encode(errors="surrogateescape")
            )
            self._script.append(
                b"D %b\n" % quoted
                if content is None
                else b"M 644 inline %b\n%b" % (quoted, _data(content))
            )
        return self.count

    def tag(self, name: str) -> None:
        """Tags the last commit."""
        self._script.append(f"reset refs/tags/{name}\nfrom :{self.count}\n\n".encode())

    def write(self, folder: Path) -> Path:
        """Creates a bare repository with this history in ``folder``."""
        git("init", "--quiet", "--bare", str(folder), cwd=folder.parent)
        git("fast-import", "--quiet", cwd=folder, stdin=b"".join(self._script), timeout_s=600)
        return folder


def _data(content: str | bytes) -> bytes:
    data = content.encode() if isinstance(content, str) else content
    return b"data %d\n%b\n" % (len(data), data)
