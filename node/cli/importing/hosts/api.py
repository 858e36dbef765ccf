"""Sends HTTP requests to the source server of an import. Follows pagination, repeats a request that
may succeed later, and waits when it hits a rate limit. Once the whole source is down, each request
fails at once, so that a run does not spend its tries again for every repository.

The token is sent only to URLs that are built from the user's argument, and to redirects that stay
on the same origin. Only the query string of a ``Link`` header is used. Like git, this module takes
its proxy from the environment.

References: "Rate limits for the REST API" (GitHub), "User and IP rate limits" (GitLab), "API Usage"
(Gitea).
"""

import json
import re
import socket
import threading
import time
from base64 import b64encode
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from email.utils import parsedate_to_datetime
from ssl import SSLCertVerificationError
from urllib.parse import urljoin

import msgspec
from urllib3 import BaseHTTPResponse, HTTPHeaderDict, PoolManager, ProxyManager
from urllib3.exceptions import HTTPError, LocationValueError

from node.cli.client.connection.pools import cause_of
from node.cli.client.connection.urls import origin_of
from node.cli.client.errors import CommandError, Exit
from node.cli.client.progress import Reporter
from node.cli.client.repositories import next_page
from node.cli.client.rest import silence
from node.common.backoff import Backoff
from node.common.net.proxies import BadProxy, proxy_options
from node.common.net.tls import shared_context

TOKEN_VARIABLE = "GITQUORUM_SOURCE_TOKEN"
TIMEOUT_S = 60.0
TRIES = 6
OUTAGE_S_MAX = 120.0
"""The source must show that it is up after a request has failed so long, or ``TRIES`` times."""
CONNECTIONS_KEPT = 64
PAGES_MAX = 2000
WAIT_S_MAX = 3700.0
"""GitHub's limits are reset every hour."""
AFTER_ERROR = Backoff(1.0, WAIT_S_MAX)
"""The waits after a server error."""
AFTER_LIMIT = Backoff(60.0, WAIT_S_MAX)
"""The waits after a rate limit that has no reset time. GitHub recommends a minute."""
MESSAGE_LENGTH_MAX = 300
ANSWER_BYTES_MAX = 64 * 1024**2
REFS_BYTES_MAX = 1000
REDIRECTS = (301, 302, 303, 307, 308)


class Interrupted(Exception):
    """A request has failed in a way that a repetition may cure."""


class ListTooLong(CommandError):
    """The source refuses a later page.
    GitHub lists only a repository's newest 1,000 or 10,000 releases."""


@dataclass(frozen=True, slots=True)
class Response:
    url: str
    status: int
    headers: HTTPHeaderDict
    body: bytes

    @property
    def reason(self) -> str:
        """The status, with the server's message or the target of its redirect."""
        message = (
            self.headers.get("Location")
            and f"a redirect to {self.headers['Location'].partition('?')[0]}"
        )
        with suppress(ValueError, AttributeError):
            problem = json.loads(self.body)
            message = (
                problem.get("message")
                or problem.get("error_description")
                or problem.get("error")
                or message
            )
        return f"HTTP {self.status}" + (
            f" ({str(message)[:MESSAGE_LENGTH_MAX]})" if message else ""
        )

    @property
    def media_type(self) -> str:
        return self.headers.get("Content-Type", "").partition(";")[0].strip().lower()

    @property
    def sent_at(self) -> float:
        """The time on the server's clock, if it tells."""
        return _time_of(self.headers.get("Date", "")) or time.time()

    @property
    def total(self) -> int | None:
        """The length of the whole list, of which this is a page."""
        total = self.headers.get("X-Total-Count") or self.headers.get("X-Total") or ""
        return int(total) if total.isdecimal() else None

    @property
    def is_advertisement(self) -> bool:
        """Whether this is the first answer of a clone. A sign-in page may also have status 200."""
        return (
            self.status == 200 and self.media_type == "application/x-git-upload-pack-advertisement"
        )

    @property
    def has_refs(self) -> bool:
        return bool(re.search(rb"[0-9a-f]{40} (HEAD|refs/)", self.body))

    def refusal(self) -> CommandError:
        return CommandError(f"{self.url.partition('?')[0]} returned {self.reason}")

    def require[Item](self, shape: type[Item], what: str) -> Item:
        """Like ``decoded``, but any status other than 200 is a refusal."""
        if self.status != 200:
            raise self.refusal()
        return self.decoded(shape, what)

    def decoded[Item](self, shape: type[Item], what: str) -> Item:
        try:
            return msgspec.json.decode(self.body, type=shape)
        except (msgspec.DecodeError, UnicodeDecodeError) as error:
            raise CommandError(f"{self.url} is not {what}: {error}") from error


class GraphqlError(msgspec.Struct):
    type: str = ""
    message: str = ""


class GraphqlErrors(msgspec.Struct):
    errors: list[GraphqlError] | None = None

    @property
    def types(self) -> set[str]:
        return {each.type for each in self.errors or ()}


IsFinal = Callable[[Response], bool]
"""Tells that an error is the source's real answer, although its status suggests a repetition."""


class SourceApi:
    """A thread-safe API client.
    Setting the ``stopping`` event makes any wait raise ``KeyboardInterrupt``."""

    def __init__(
        self,
        token: str,
        reporter: Reporter,
        stopping: threading.Event,
        *,
        user: str | None = None,
        ca: str = "",
    ) -> None:
        """With ``user``, the token is that account's password. ``ca`` has further trusted
        certificates for ``get`` and ``query``, as PEM."""
        self.token = token
        self._user = user
        self._ca = ca
        self._reporter = reporter
        self._stopping = stopping
        self._kept: dict[object, PoolManager] = {}
        """The open connections to the API, by origin."""
        self._answered = 0
        self._known_url = ""
        """The first URL that the API has served."""
        self._outage = ""
        """How the source has shown that it is down."""
        self.time_ms = 0
        """The time of the latest answer, on the source's clock."""

    @property
    def authorization(self) -> dict[str, str]:
        if self._user is not None:
            return self._basic(self._user)
        return {"Authorization": f"Bearer {self.token}"} if self.token else {}

    def _basic(self, user: str) -> dict[str, str]:
        encoded = b64encode(f"{user}:{self.token}".encode(errors="surrogateescape")).decode()
        return {"Authorization": f"Basic {encoded}"} if self.token else {}

    def get(self, url: str, is_final: IsFinal | None = None) -> Response:
        found = self.patiently(lambda: self._get_once(url), is_final)
        if found.status == 200 and not self._known_url:
            self._known_url = url
        return found

    def _get_once(self, url: str) -> Response:
        return _whole(self._ask(url, {"Accept": "application/json", **self.authorization}))

    def query(self, url: str, body: object, is_final: IsFinal | None = None) -> Response:
        """Posts a GraphQL query. It changes nothing, so it is repeated like a GET."""
        headers = {"Content-Type": "application/json", **self.authorization}
        encoded = msgspec.json.encode(body)
        return self.patiently(
            lambda: _with_status_of_limit(self._ask(url, headers, encoded)), is_final
        )

    def _ask(self, url: str, headers: Mapping[str, str], body: bytes | None = None) -> Response:
        with _network_errors(url):
            origin = origin_of(url)
            pools = self._kept.get(origin) or self._kept.setdefault(origin, _pools(url, self._ca))
        found = _answer(url, _opened(pools, url, headers, body), ANSWER_BYTES_MAX)
        self.time_ms = int(found.sent_at * 1000)
        return found

    def get_moved(self, url: str) -> Response:
        """Like ``get``, but follows one redirect within the same origin, as for a renamed
        repository."""
        found = self.get(url)
        target = urljoin(url, found.headers.get("Location", ""))
        return (
            self.get(target)
            if found.status in REDIRECTS and origin_of(target) == origin_of(url)
            else found
        )

    def items[Item](self, first: Response, shape: type[Item], what: str) -> Iterator[Item]:
        """Yields the items of the first page and of all later pages. An empty page is not the end,
        because Gitea filters after paging."""
        page = first
        seen = {first.url}
        while page.status == 200:
            yield from page.decoded(list[shape], f"a list of {what}")  # type: ignore[valid-type]
            link = next_page(page.headers.get("Link"))
            if link is None:
                return
            url = f"{first.url.partition('?')[0]}?{link.partition('?')[2]}"
            if url in seen or len(seen) == PAGES_MAX:
                raise CommandError(
                    f"the list at {first.url} has not ended after {len(seen):,} pages"
                )
            seen.add(url)
            page = self.get(url)
        kind = ListTooLong if page.status == 422 and page is not first else CommandError
        raise kind(f"{page.url} returned {page.reason}")

    def items_if_any[Item](self, first: Response, shape: type[Item], what: str) -> Iterator[Item]:
        """Like ``items``, for a route that some versions or editions of the host lack."""
        return iter(()) if first.status == 404 else self.items(first, shape, what)

    def begin_clone(self, clone_url: str, user: str, is_final: IsFinal | None = None) -> Response:
        """Sends the first request of a clone with the token, and returns the beginning of the
        answer."""
        return self._advertisement(clone_url, self._basic(user), is_final)

    def allows_anonymous_clone(self, clone_url: str) -> bool:
        return self._advertisement(clone_url, {"Git-Protocol": "version=2"}).is_advertisement

    def refuses_guests(self, url: str) -> bool:
        return self.patiently(lambda: _get(url, {}, REFS_BYTES_MAX)).status in (401, 403)

    def _advertisement(
        self, clone_url: str, headers: Mapping[str, str], is_final: IsFinal | None = None
    ) -> Response:
        url = f"{clone_url}/info/refs?service=git-upload-pack"
        return self.patiently(lambda: _get(url, headers, REFS_BYTES_MAX), is_final)

    def patiently(
        self, attempt: Callable[[], Response], is_final: IsFinal | None = None
    ) -> Response:
        """Repeats ``attempt`` until its response is final, at most ``TRIES`` times. A rate limit
        counts only if no other thread has got an answer since the last attempt."""
        tried = 0
        answered = self._answered
        began_at = time.monotonic()
        while True:
            self._require_up()
            is_limited = False
            try:
                response = attempt()
            except Interrupted as error:
                problem = str(error)
                wait_s = AFTER_ERROR.after_failures(tried + 1)
            else:
                asked_s = wait_for(response, tried)
                if asked_s is None or (is_final and is_final(response)):
                    self._answered += 1
                    return response
                is_limited = response.status in (403, 429)
                if is_limited and answered != self._answered:
                    tried = 0
                problem = str(response.refusal())
                wait_s = asked_s
            tried += 1
            answered = self._answered
            if is_limited:
                began_at = time.monotonic() + wait_s
            elif tried == TRIES or time.monotonic() - began_at > OUTAGE_S_MAX:
                self._probe()
                self._require_up()
            if tried == TRIES or wait_s > WAIT_S_MAX:
                raise CommandError(f"{problem}; try again later", Exit.UNAVAILABLE)
            self.pause(problem, wait_s)

    def _probe(self) -> None:
        """Tells an outage from a request that fails by itself."""
        if self._outage or not self._known_url:
            return
        try:
            found = self._get_once(self._known_url)
        except Interrupted as error:
            self._outage = str(error)
        else:
            if found.status >= 500:
                self._outage = str(found.refusal())

    def _require_up(self) -> None:
        if self._outage:
            raise CommandError(
                f"the source is down ({self._outage}); try again later", Exit.UNAVAILABLE
            )

    def pause(self, problem: str, wait_s: float) -> None:
        self._reporter.progress(f"{problem}; trying again in {wait_s:,.0f} s")
        if self._stopping.wait(wait_s):
            raise KeyboardInterrupt


def wait_for(response: Response, tried: int) -> float | None:
    """Returns the seconds to wait before the request is repeated, or ``None`` if the response is
    final."""
    headers = response.headers
    is_error = response.status == 408 or (response.status >= 500 and response.status != 501)
    if not (is_error or response.status in (403, 429)):
        return None
    after = headers.get("Retry-After", "")
    if after.isdecimal():
        return float(after)
    # Rate limits expire according to the server's clock.
    now = response.sent_at
    retry_at = _time_of(after)
    if retry_at:
        return max(retry_at - now, 0) + 1
    # GitHub uses the first prefix, and GitLab uses the second.
    for prefix in ("X-RateLimit", "RateLimit"):
        reset_at = headers.get(f"{prefix}-Reset", "")
        if headers.get(f"{prefix}-Remaining") == "0" and reset_at.isdecimal():
            return max(float(reset_at) - now, 0) + 1
    if is_error:
        return AFTER_ERROR.after_failures(tried + 1)
    if response.status == 429 or b"rate limit" in response.body.lower():
        return AFTER_LIMIT.after_failures(tried + 1)
    return None


def _with_status_of_limit(response: Response) -> Response:
    """GitHub's GraphQL reports a rate limit as an error in an answer with status 200. Points may
    remain, if they are too few for this query."""
    try:
        errors = msgspec.json.decode(response.body, type=GraphqlErrors)
    except msgspec.DecodeError, UnicodeDecodeError:
        return response
    is_spent = not errors.types.isdisjoint({"RATE_LIMIT", "RATE_LIMITED"})
    if not (is_spent or (errors.types and "Retry-After" in response.headers)):
        return response
    headers = response.headers.copy()
    headers["X-RateLimit-Remaining"] = "0"
    return replace(response, status=429, headers=headers)


def _time_of(date: str) -> float | None:
    try:
        return parsedate_to_datetime(date).timestamp()
    except ValueError:
        return None


def _whole(found: Response) -> Response:
    """Returns an answer in JSON, unless a part of it is missing."""
    url = found.url
    if len(found.body) == ANSWER_BYTES_MAX:
        raise CommandError(f"the answer of {url} exceeds {ANSWER_BYTES_MAX >> 20} MiB")
    if (
        found.status == 200
        and "Content-Length" not in found.headers
        and found.body.lstrip()[:1] in b"[{"
    ):
        try:
            msgspec.json.decode(found.body, type=msgspec.Raw)
        except msgspec.DecodeError as error:
            # Without a length, only the content shows that the connection ended early.
            raise Interrupted(f"the answer of {url.partition('?')[0]} is incomplete") from error
    return found


def _get(url: str, headers: Mapping[str, str], bytes_max: int) -> Response:
    return _answer(url, opened(url, headers), bytes_max)


def _answer(url: str, response: BaseHTTPResponse, bytes_max: int) -> Response:
    with response:
        return Response(url, response.status, response.headers, read(url, response, bytes_max))


def opened(url: str, headers: Mapping[str, str]) -> BaseHTTPResponse:
    """Sends one GET on a connection of its own. Like ``read``, it raises ``Interrupted``, or
    ``CommandError`` if a repetition cannot help."""
    with _network_errors(url):
        return _opened(_pools(url, ""), url, {"Connection": "close", **headers}, None)


def _opened(
    pools: PoolManager, url: str, headers: Mapping[str, str], body: bytes | None
) -> BaseHTTPResponse:
    with _network_errors(url):
        return pools.urlopen(
            "GET" if body is None else "POST",
            url,
            headers={"User-Agent": "gitquorum-import", **headers},
            body=body,
            timeout=TIMEOUT_S,
            retries=False,
            redirect=False,
            preload_content=False,
            decode_content=False,
        )


def _pools(url: str, ca: str) -> PoolManager:
    via = proxy_options(url, plain=True)
    tls = shared_context(ca) if url.startswith("https:") else None
    if not via:
        return PoolManager(ssl_context=tls, maxsize=CONNECTIONS_KEPT)
    return ProxyManager(
        via["proxy"],
        proxy_headers=via.get("proxy_headers"),
        ssl_context=tls,
        maxsize=CONNECTIONS_KEPT,
    )


def read(url: str, response: BaseHTTPResponse, bytes_max: int) -> bytes:
    """Reads ``bytes_max`` bytes, or fewer at the end of the body."""
    with _network_errors(url):
        body = response.read(bytes_max)
        if len(body) < bytes_max:
            response.read(1)  # raises if the body has ended early
    return body


@contextmanager
def _network_errors(url: str) -> Iterator[None]:
    address = url.partition("?")[0]  # the query may be a signature
    try:
        yield
    except BadProxy as error:
        raise CommandError(str(error), Exit.USAGE) from error
    except (LocationValueError, UnicodeError) as error:
        raise CommandError(f"{address} is not a valid URL") from error
    except HTTPError as error:
        cause = cause_of(error)
        problem = str(silence(address, cause, sent=True))
        is_unknown = isinstance(cause, socket.gaierror) and cause.errno == socket.EAI_NONAME
        if is_unknown or isinstance(cause, SSLCertVerificationError):
            raise CommandError(problem, Exit.UNAVAILABLE) from error
        raise Interrupted(problem) from error
