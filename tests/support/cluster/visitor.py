"""A client of a real cluster's pages and API, which keeps whole responses for comparison."""

import gzip
import json
import re
import time
from collections.abc import Mapping
from contextlib import closing
from dataclasses import dataclass, replace
from html import unescape
from http.client import HTTPConnection
from urllib.parse import urlencode, urlsplit

from tests.support.cluster.lab import Lab

VARYING = ("date", "x-request-id", "connection")
"""A node closes the connection if it refuses a request before the body has arrived."""


@dataclass(frozen=True)
class Got:
    status: int
    headers: Mapping[str, str]
    body: bytes
    took_s: float

    @property
    def words(self) -> str:
        html = re.sub(r"<template.*?</template>", "", self.body.decode(), flags=re.DOTALL)
        return " ".join(unescape(re.sub(r"<[^>]*>", " ", html)).split())

    @property
    def stable(self) -> object:
        """The response without what differs between any two responses."""
        return (
            self.status,
            re.sub(rb'"request_id": "\w+"', b"", self.body),
            {k: v for k, v in self.headers.items() if k not in VARYING},
        )

    def without(self, asked: str) -> Got:
        """Returns this response with an ID or a name masked, because some responses echo what
        was requested."""
        headers = {
            name: value
            for name, value in self.headers.items()
            if name not in ("etag", "content-length")
        }
        return replace(self, headers=headers, body=self.body.replace(asked.encode(), b"ID"))


class Browser:
    """A web client, which signs in at node 1 if it is given a token."""

    def __init__(self, cluster: Lab, token: str = "") -> None:
        self._cluster = cluster
        self._cookie = ""
        self._token = token
        if token:
            self._cookie = (
                self.get(1, "/-/sign-in", {"token": token}).headers["set-cookie"].partition(";")[0]
            )

    def get(self, node: int, path: str, form: Mapping[str, str] | None = None) -> Got:
        url = self._cluster.node(node).url
        headers = {
            "Accept": "text/html",
            "Accept-Encoding": "gzip",
            "Cookie": self._cookie,
            "Origin": url,
        }
        if form:
            return self._send(node, "POST", path, urlencode(form), headers)
        return self._send(node, "GET", path, None, headers)

    def call(self, node: int, method: str, path: str, body: object = None) -> Got:
        """Sends a request to the API, with the token instead of the cookie."""
        headers = {"Content-Type": "application/json"}
        if self._token:
            headers["Authorization"] = f"token {self._token}"
        return self._send(node, method, path, None if body is None else json.dumps(body), headers)

    def _send(
        self, node: int, method: str, path: str, sent: str | None, headers: Mapping[str, str]
    ) -> Got:
        url = self._cluster.node(node).url
        began_at = time.monotonic()
        with closing(HTTPConnection(urlsplit(url).netloc, timeout=60)) as connection:
            connection.request(method, path, sent, headers)
            answer = connection.getresponse()
            body = answer.read()
            took_s = time.monotonic() - began_at
        body = gzip.decompress(body) if body.startswith(b"\x1f\x8b") else body
        return Got(
            answer.status,
            {name.lower(): value for name, value in answer.getheaders()},
            body,
            took_s,
        )
