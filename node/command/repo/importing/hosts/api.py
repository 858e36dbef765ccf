"""Sends HTTP requests to the source server of an import. Follows pagination, and waits when it hits a rate limit.

The token is sent only to URLs that are built from the user's argument. Redirects are not followed, and only the query string of
a ``Link`` header is used. Like git, this module takes its proxy from the environment.

References: "Rate limits for the REST API" (GitHub), "User and IP rate limits" (GitLab), "API Usage" (Gitea).
"""

import json
import threading
import time
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from email.message import Message
from email.utils import parsedate_to_datetime
from http.client import HTTPException
from urllib.error import URLError
from urllib.request import HTTPHandler, HTTPSHandler, OpenerDirector, ProxyHandler, Request

from node.command.client import ANSWER_BYTES_MAX, silence
from node.command.output import CommandError, Exit, Output
from node.command.remote.urls import is_loopback
from node.command.repo.repositories import next_page
from node.common.backoff import Backoff

TOKEN_VARIABLE = "GITQUORUM_SOURCE_TOKEN"
TIMEOUT_S = 60.0
TRIES = 6
PAGES_MAX = 2000
WAIT_S_MAX = 3700.0
"""GitHub's limits are reset every hour."""
AFTER_ERROR, AFTER_LIMIT = Backoff(1.0, WAIT_S_MAX), Backoff(60.0, WAIT_S_MAX)
"""The waits after a server error, and after a rate limit that has no reset time. GitHub recommends a minute for the latter."""
MESSAGE_LENGTH_MAX = 300


@dataclass(frozen=True, slots=True)
class Response:
    url: str
    status: int
    headers: Message
    body: bytes

    @property
    def reason(self) -> str:
        """The status, with the server's message or the target of its redirect."""
        message = self.headers.get("Location") and f"a redirect to {self.headers['Location'].partition('?')[0]}"
        with suppress(ValueError, AttributeError):
            problem = json.loads(self.body)
            message = problem.get("message") or problem.get("error_description") or problem.get("error") or message
        return f"HTTP {self.status}" + (f" ({str(message)[:MESSAGE_LENGTH_MAX]})" if message else "")


class SourceApi:
    """A thread-safe API client. Setting the ``stopping`` event makes any wait raise ``KeyboardInterrupt``."""

    def __init__(self, token: str, output: Output, stopping: threading.Event) -> None:
        self.token, self._output, self._stopping = token, output, stopping

    def get(self, url: str) -> Response:
        authorization = {"Authorization": f"Bearer {self.token}"} if self.token else {}
        return self._get_patiently(url, {"Accept": "application/json", **authorization}, ANSWER_BYTES_MAX)

    def pages(self, first: Response) -> Iterator[Response]:
        """Yields the first page and all later pages. An empty page is not the end, because Gitea filters after paging."""
        page, seen = first, {first.url}
        while page.status == 200:
            yield page
            if (link := next_page(", ".join(page.headers.get_all("Link", [])))) is None:
                return
            url = f"{first.url.partition('?')[0]}?{link.partition('?')[2]}"
            if url in seen or len(seen) == PAGES_MAX:
                raise CommandError(f"the list at {first.url} has not ended after {len(seen):,} pages; nothing was imported")
            seen.add(url)
            page = self.get(url)
        raise CommandError(f"{page.url} returned {page.reason}; nothing was imported")

    def allows_anonymous_clone(self, clone_url: str) -> bool:
        """Sends the first request of a clone without credentials. A sign-in page with status 200 counts as a refusal."""
        found = self._get_patiently(f"{clone_url}/info/refs?service=git-upload-pack", {"Git-Protocol": "version=2"}, 1000)
        return found.status == 200 and found.headers.get_content_type() == "application/x-git-upload-pack-advertisement"

    def _get_patiently(self, url: str, headers: dict[str, str], bytes_max: int) -> Response:
        for tried in range(TRIES):
            response = _get(url, headers, bytes_max)
            if (wait_s := wait_for(response, tried)) is None:
                return response
            if tried == TRIES - 1 or wait_s > WAIT_S_MAX:
                break
            self._output.progress(f"the source answers {response.reason}; trying again in {wait_s:,.0f} s")
            if self._stopping.wait(wait_s):
                raise KeyboardInterrupt
        raise CommandError(f"{url} returned {response.reason}; try again later", Exit.UNAVAILABLE)


def wait_for(response: Response, tried: int) -> float | None:
    """Returns the seconds to wait before the request is repeated, or ``None`` if the response is final."""
    headers = response.headers
    if response.status not in (403, 429, 500, 502, 503, 504):
        return None
    if (after := headers.get("Retry-After", "")).isdecimal():
        return float(after)
    now = _time_of(headers.get("Date", "")) or time.time()  # rate limits expire according to the server's clock
    if retry_at := _time_of(after):
        return max(retry_at - now, 0) + 1
    for prefix in ("X-RateLimit", "RateLimit"):  # GitHub uses the first prefix, and GitLab uses the second
        if headers.get(f"{prefix}-Remaining") == "0" and (reset_at := headers.get(f"{prefix}-Reset", "")).isdecimal():
            return max(float(reset_at) - now, 0) + 1
    if response.status >= 500:
        return AFTER_ERROR.after_failures(tried + 1)
    return AFTER_LIMIT.after_failures(tried + 1) if response.status == 429 or b"rate limit" in response.body.lower() else None


def _time_of(date: str) -> float | None:
    try:
        return parsedate_to_datetime(date).timestamp()
    except ValueError:
        return None


def _get(url: str, headers: dict[str, str], bytes_max: int) -> Response:
    opener = OpenerDirector()  # this opener has no default handlers, so it returns redirects and errors as normal responses
    opener.add_handler(ProxyHandler({} if is_loopback(url) else None))
    opener.add_handler(HTTPSHandler() if url.startswith("https:") else HTTPHandler())
    try:
        with opener.open(Request(url, headers={"User-Agent": "gitquorum-import", **headers}), timeout=TIMEOUT_S) as response:
            return Response(url, response.status, response.headers, response.read(bytes_max))
    except (OSError, HTTPException) as error:
        cause = error.reason if isinstance(error, URLError) and isinstance(error.reason, Exception) else error
        raise CommandError(str(silence(url.partition("?")[0], cause, sent=True)), Exit.UNAVAILABLE) from error
