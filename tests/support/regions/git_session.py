"""Lists refs and pushes without starting git, for clients that make thousands of requests."""

from collections.abc import Mapping
from dataclasses import dataclass

import aiohttp

from api.git.pkt import pkt
from tests.support.regions.commits import Commit, format_of
from tests.support.wire import PUSH_TYPE, Report, packets, push_body, report_of

TIMEOUT_S = 15.0
"""The client's timeout.
Writes are answered within 2.6 s and reads within 5 s, unless the node is paused or down."""
PUSH_CAPABILITIES = "report-status side-band-64k atomic object-format=sha1 agent=nemesis/1"

FAILURES = (aiohttp.ClientError, OSError, AssertionError)
"""The errors raised for a missing response, a status other than 200, or a truncated response."""


@dataclass(frozen=True, slots=True)
class Listing:
    refs: dict[str, str]
    headers: Mapping[str, str]


def ls_refs(repository: str, *arguments: str) -> bytes:
    """Builds the v2 request that lists refs."""
    head = pkt(b"command=ls-refs\n") + pkt(f"object-format={format_of(repository).value}".encode())
    return head + b"0001" + b"".join(pkt(f"{each}\n".encode()) for each in arguments) + b"0000"


class GitSession:
    """An HTTP session for git requests.
    Its methods take repository URLs, and raise the errors listed in ``FAILURES``."""

    def __init__(self, headers: Mapping[str, str], timeout_s: float = TIMEOUT_S) -> None:
        self.internal_errors: list[str] = []
        self._session = aiohttp.ClientSession(
            connector=aiohttp.TCPConnector(limit=0, keepalive_timeout=1.0),
            timeout=aiohttp.ClientTimeout(total=timeout_s),
            headers=headers,
        )

    async def __aenter__(self) -> GitSession:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._session.close()

    async def list(self, url: str, prefix: str = "refs/heads/", consistency: str = "") -> Listing:
        body = ls_refs(url, f"ref-prefix {prefix}")
        headers = {
            "Content-Type": "application/x-git-upload-pack-request",
            "Git-Protocol": "version=2",
        }
        headers |= {"X-Gitquorum-Consistency": consistency} if consistency else {}
        data, answered = await self._post(f"{url}/git-upload-pack", body, headers)
        return Listing(
            {ref: oid for oid, ref in (line.decode().split()[:2] for line in packets(data))},
            answered,
        )

    async def push(self, url: str, ref: str, old: str, commit: Commit) -> Report:
        body = push_body([(old, commit.oid, ref)], commit.pack, PUSH_CAPABILITIES)
        data, _ = await self._post(f"{url}/git-receive-pack", body, {"Content-Type": PUSH_TYPE})
        return report_of(data)

    async def _post(
        self, url: str, body: bytes, headers: Mapping[str, str]
    ) -> tuple[bytes, Mapping[str, str]]:
        async with self._session.post(url, data=body, headers=headers) as answer:
            data = await answer.read()
            if answer.status == 500:
                self.internal_errors.append(f"{url}: {data[:300]!r}")
            assert answer.status == 200, f"{answer.status} {data[:300]!r}"
            return data, answer.headers
