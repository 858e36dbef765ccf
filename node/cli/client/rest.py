"""The synchronous HTTP client for the nodes of a cluster. ``request`` exchanges JSON, and
``Connection`` streams any body.

It uses only a login's proxy (``proxy.py``), and follows no redirect.

A request waits for as long as its node is alive (``patient_response.py``), and is repeated if that
is safe (``repeating``).

All requests of a command have the same caller, whose wallet (``credential_store.py``) supplies the
secret for each address. Without a wallet, as in tests of an open cluster, no credential is sent.
"""

import json
import re
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from contextvars import ContextVar
from dataclasses import dataclass
from ssl import SSLCertVerificationError, SSLContext, SSLError
from typing import Any, Protocol, cast, overload
from urllib.parse import quote, urlsplit

from urllib3 import BaseHTTPResponse
from urllib3.exceptions import HTTPError

from node.cli.client.connection import names, proxy, token_warning, trust
from node.cli.client.connection.pools import NotConnected, cause_of, close_all, pools_for
from node.cli.client.errors import CommandError, Exit
from node.cli.client.repeats import Repeats
from node.cli.client.threads import in_threads
from node.common.answers.common import Page
from node.common.answers.expiries import WARNING_HEADER
from node.common.answers.problems import Problem
from node.common.net.tls import unverified_context
from node.protocol.model.reasons import Reason
from node.records.access.protection import exemptions

ANSWER_BYTES_MAX = 16 * 1024 * 1024
BLOCK_BYTES = 256 * 1024
TIMEOUT_S = 10.0
"""After this much silence, the client checks whether the node is alive. A request with a shorter
timeout is a probe, which is neither extended nor repeated."""
PROBE_S = 2.0

IDEMPOTENT = ("GET", "PUT", "PATCH")
"""Every PATCH of the API sets values."""
GATEWAY_ERRORS = (502, 504)
"""A proxy or a forwarding node sends these if it has passed a request on and got no answer.
The request may take effect."""
_WITHOUT_EFFECT = tuple(
    f"/problems/{slug}" for slug in ("quorum-not-reached", "busy", "access-unknown", "not-ready")
)
"""Another 503 may hide a write whose outcome is unknown."""

_DOT_SEGMENT = re.compile(r"(?<=/)\.(?=\.?(?:[/?]|$))")
"""urllib3 would resolve ``.`` and ``..``, so that such an argument could name another resource."""

LOCAL = {"X-Gitquorum-Consistency": "local"}
LINEARIZABLE = {"X-Gitquorum-Consistency": "linearizable"}

WHERE_TOKENS_ARE = "(sign in with: gitquorum login URL, or set GITQUORUM_TOKEN)"


class Secrets(Protocol):
    """Provides the current user's secret for each URL, or an empty string if there is none."""

    def secret(self, url: str) -> str: ...

    def own(self, url: str) -> str: ...


_wallet: list[Secrets] = []
"""A stack of credential providers. Requests use the top one."""


@contextmanager
def acting_with(wallet: Secrets) -> Iterator[None]:
    """Requests made in this context authenticate with the wallet."""
    _wallet.append(wallet)
    try:
        yield
    finally:
        _wallet.pop()


_default_headers: list[Mapping[str, str]] = [{}]
"""A stack of headers.
Requests of all threads send the top ones, unless they have their own values."""


@contextmanager
def linearizable_reads() -> Iterator[None]:
    """Decorates a command that decides from its reads what to write, or that nothing is left to do.

    A majority must confirm those reads, whatever the node's default is. Writes carry the header
    too, so that they go to the repository that was read, and never to its outpost."""
    _default_headers.append(LINEARIZABLE)
    try:
        yield
    finally:
        _default_headers.pop()


exemption_secret = ContextVar("exemption_secret", default="")
"""The secret that this thread's requests carry besides the credential (``exemptions.py``)."""


def authorization(url: str, *, own: bool = False) -> dict[str, str]:
    """Returns the headers that authorize a request to ``url``.
    ``own=True`` selects the user's token instead of an operator's secret."""
    if not _wallet:
        return {}
    secret = _wallet[-1].own(url) if own else _wallet[-1].secret(url)
    if not secret:
        return {}
    headers = {"Authorization": f"Bearer {secret}"}
    if exemption_secret.get():
        headers[exemptions.HEADER] = exemption_secret.get()
    return headers


_OUT_OF_DATE = (9, 10)
"""OpenSSL's ``X509_V_ERR_CERT_NOT_YET_VALID`` and ``X509_V_ERR_CERT_HAS_EXPIRED``."""


class NodeSilent(Exception):
    """The node refused the connection or timed out.
    ``sent`` is true if the node may have received the request."""

    def __init__(self, message: str, *, sent: bool, url: str = "") -> None:
        super().__init__(message)
        self.sent = sent
        self.url = url

    @property
    def may_need_proxy(self) -> bool:
        """Whether no connection to the node came about."""
        return bool(self.url) and not self.sent and not self.tls_failed

    @property
    def tls_failed(self) -> bool:
        """Whether the failure was a TLS error.
        In that case the node is already running, so starting it would not help."""
        return isinstance(self.__cause__, SSLError)

    @property
    def certificate_out_of_date(self) -> bool:
        """Whether the node's certificate has expired, or is not yet valid."""
        cause = self.__cause__
        return isinstance(cause, SSLCertVerificationError) and cause.verify_code in _OUT_OF_DATE

    @property
    def timed_out(self) -> bool:
        return isinstance(self.__cause__, TimeoutError)


@dataclass(frozen=True, slots=True)
class NodeAnswer:
    """Status and decoded JSON body (``{}`` if there is none).
    ``body_as`` and ``require`` give the body its type."""

    status: int
    body: object
    location: str | None = None
    link: str | None = None
    retry_after_s: int | None = None

    @property
    def ok(self) -> bool:
        return 200 <= self.status < 300

    @property
    def is_transient(self) -> bool:
        """Whether the node has refused the request for now, and invites a repeat."""
        return self.status in (429, 503) and self.retry_after_s is not None

    @property
    def is_gateway_error(self) -> bool:
        """Whether the request may have been passed on, and its answer lost. Envoy reports that
        with 503, but unlike a node, it sends neither JSON nor ``Retry-After``."""
        is_foreign = not self.body and self.retry_after_s is None
        return self.status in GATEWAY_ERRORS or (self.status == 503 and is_foreign)

    @property
    def problem(self) -> Problem:
        return self.body_as(Problem)

    @property
    def reason(self) -> str:
        """The human-readable reason in a problem document."""
        if isinstance(self.body, dict):
            said = (
                self.body.get("detail")
                or self.body.get("problem")
                or self.body.get("title")
                or self.body.get("message")
            )
            if said:
                return str(said)
        return f"HTTP {self.status}"

    def body_as[Body: Mapping[str, object]](self, shape: type[Body]) -> Body:
        """Returns the body as the type that its route sends.
        Nothing is checked: after an error, all fields are absent."""
        return cast("Body", self.body if isinstance(self.body, dict) else {})

    @overload
    def require(self, what: str) -> object: ...
    @overload
    def require[Body: Mapping[str, object]](self, what: str, shape: type[Body]) -> Body: ...
    def require(self, what: str, shape: type = object) -> object:
        """Returns the body of a successful answer.
        Otherwise, raises a ``CommandError`` that starts with ``what``."""
        if not self.ok:
            raise refuse(self, what)
        return self.body


def request(
    base_url: str,
    method: str,
    path: str,
    *,
    body: Mapping[str, Any] | None = None,
    headers: Mapping[str, str] | None = None,
    timeout_s: float = TIMEOUT_S,
    unknown: bool = False,
    verify: bool = True,
) -> NodeAnswer:
    """Sends a request. ``unknown=True`` sends it anonymously. ``verify=False`` also sends no
    credential, and accepts any certificate. Use that mode only for messages that are signed and
    encrypted.

    Raises:
        NodeSilent: there was no answer.
    """
    payload = None if body is None else json.dumps(body).encode()
    standard = {"User-Agent": "gitquorum", "Accept": "application/json"}
    if body is not None:
        standard["Content-Type"] = "application/json"

    def send() -> NodeAnswer:
        credential = {} if unknown or not verify else authorization(base_url)
        all_headers = {**standard, **credential, **(headers or {})}
        with (
            closing(Connection(base_url, timeout_s, verify=verify)) as connection,
            connection.request(method, path, all_headers, payload) as response,
        ):
            return response.answer()

    if timeout_s < TIMEOUT_S:
        return send()
    repeats = Repeats(lambda: has_quorum(base_url, verify=verify))
    return repeating(send, repeats, idempotent=method in IDEMPOTENT, if_lost=method == "GET")


def repeating(
    send: Callable[[], NodeAnswer], repeats: Repeats, *, idempotent: bool, if_lost: bool = False
) -> NodeAnswer:
    """Calls ``send`` again after a transient refusal, if the request is ``idempotent`` or has
    certainly had no effect. With ``if_lost``, it also does so if the answer was lost, but not after
    a timeout. Returns or raises the last result."""
    while True:
        try:
            answer = send()
        except NodeSilent as error:
            if not if_lost or error.timed_out or not repeats.again(str(error)):
                raise
            continue
        had_no_effect = answer.status == 429 or answer.problem.get("type") in _WITHOUT_EFFECT
        is_safe = idempotent or had_no_effect
        is_due = (answer.is_transient and is_safe) or (if_lost and answer.is_gateway_error)
        if not is_due or not repeats.again(answer.reason, answer.retry_after_s or 0):
            return answer


def has_quorum(base_url: str, *, verify: bool = True) -> bool:
    """Whether the node serves clients, and reaches enough nodes for a write.
    If not, a repeat would only delay the error."""
    with suppress(NodeSilent):
        probe = request(
            base_url, "GET", "/readyz?role=write", timeout_s=PROBE_S, unknown=True, verify=verify
        )
        # Such a node forwards its writes.
        return probe.ok or probe.problem.get("code") == Reason.DISK_FULL.value
    return False


def _is_alive(base_url: str, verify: bool) -> bool:
    with suppress(NodeSilent):
        return request(base_url, "GET", "/livez", timeout_s=PROBE_S, unknown=True, verify=verify).ok
    return False


def certificate_of(base_url: str, timeout_s: float, *, verify: bool | SSLContext) -> bytes:
    """Returns the certificate that a node serves, as DER. Raises ``NodeSilent``."""
    with (
        closing(Connection(base_url, timeout_s, verify=verify)) as connection,
        connection.request("GET", "/livez", {}) as response,
    ):
        return response.certificate or b""


class Connection:
    """A connection to one node that reopens when needed.
    The timeout applies to each step, not to a whole transfer."""

    def __init__(self, url: str, timeout_s: float, *, verify: bool | SSLContext = True) -> None:
        """``verify`` may be a TLS context, which then replaces the usual CAs."""

        def is_alive() -> bool:
            return timeout_s >= TIMEOUT_S and _is_alive(url, bool(verify))

        self._url = url
        self._pools = pools_for(url, timeout_s, _tls_context(url, verify), is_alive)

    @contextmanager
    def request(
        self,
        method: str,
        path: str,
        headers: Mapping[str, str],
        body: bytes | Iterable[bytes] | None = None,
    ) -> Iterator[Response]:
        """Yields the unread response, or raises ``NodeSilent``.
        The connection stays open if the whole body is read."""
        with _network_errors(self._url):
            response = self._pools.urlopen(
                method,
                self._url.rstrip("/") + _DOT_SEGMENT.sub("%2E", path),
                headers={**_default_headers[-1], **headers},
                body=body,
                redirect=False,
                preload_content=False,
            )
        with closing(response):
            if response.status == 407:
                refusal = OSError("it asks for a valid user name and password (HTTP 407)")
                raise silence(self._url, refusal, sent=True) from refusal
            token_warning.note(response.headers.get(WARNING_HEADER))
            yield Response(self._url, response)

    def close(self) -> None:
        close_all(self._pools)


class Response:
    """A response whose body is still to be read.
    A network error, or a body that ends early, raises ``NodeSilent``."""

    def __init__(self, url: str, response: BaseHTTPResponse) -> None:
        self.status = response.status
        self.headers = response.headers
        self.certificate: bytes | None = getattr(response.connection, "certificate", None)
        """The node's TLS certificate, as DER."""
        self._url = url
        self._response = response

    def read(self, size: int | None = None, /) -> bytes:
        with _network_errors(self._url):
            return self._response.read(size)

    def lines(self) -> Iterator[bytes]:
        with _network_errors(self._url):
            yield from self._response

    def answer(self) -> NodeAnswer:
        body = _decode(self.read(ANSWER_BYTES_MAX + 1))
        return NodeAnswer(
            self.status,
            body,
            self.headers.get("Location"),
            self.headers.get("Link"),
            self.retry_after_s,
        )

    @property
    def retry_after_s(self) -> int | None:
        """A node states seconds. A date comes from a proxy, and is no promise about a write."""
        seconds = self.headers.get("Retry-After", "")
        return int(seconds) if seconds.isdecimal() and len(seconds) < 10 else None


def _tls_context(base_url: str, verify: bool | SSLContext) -> SSLContext | None:
    if urlsplit(base_url).scheme != "https":
        return None
    if isinstance(verify, SSLContext):
        return verify
    return trust.tls_context(base_url) if verify else unverified_context()


@contextmanager
def _network_errors(base_url: str) -> Iterator[None]:
    """Converts urllib3's errors to ``NodeSilent``."""
    try:
        yield
    except HTTPError as error:
        cause = cause_of(error)
        raise silence(base_url, cause, sent=not isinstance(error, NotConnected)) from cause


def silence(base_url: str, error: BaseException, *, sent: bool) -> NodeSilent:
    via = proxy.proxy_for(base_url)
    route = f" through the proxy {via}" if via else ""
    message = f"{base_url} does not answer{route}: {_plain(error)}"
    return NodeSilent(message, sent=sent, url=base_url)


def _decode(raw: bytes) -> object:
    if len(raw) > ANSWER_BYTES_MAX:
        raise NodeSilent(f"the answer is larger than {ANSWER_BYTES_MAX} bytes", sent=True)
    try:
        return json.loads(raw) if raw else {}
    except ValueError:
        return {}


def _plain(error: BaseException) -> str:
    if isinstance(error, TimeoutError):
        return "timed out"
    if isinstance(error, ConnectionRefusedError):
        return "nothing listens there"
    if isinstance(error, SSLCertVerificationError):
        return (
            f"its certificate is not accepted: {error.verify_message}; for a private CA, "
            "use SSL_CERT_FILE or login --ca-file"
        )
    return str(error) or type(error).__name__


def get(
    base_url: str, path: str, timeout_s: float = TIMEOUT_S, *, local: bool = False
) -> NodeAnswer:
    """Sends a GET. With ``local``, the node answers without consulting a majority, so the result
    may be stale."""
    return request(base_url, "GET", path, headers=LOCAL if local else None, timeout_s=timeout_s)


def get_pages[Paged: Page](
    base_url: str,
    path: str,
    what: str,
    shape: type[Paged],
    cursor_query: str = "cursor=",
    *,
    after: str = "",
) -> Iterator[Paged]:
    """Yields the pages of a listing, from its start or ``after`` a cursor.
    A cursor is sent with ``cursor_query`` at the end of the query."""
    separator = "&" if "?" in path else "?"
    cursor: str | None = after
    while cursor is not None:
        following = separator + cursor_query + quote(cursor) if cursor else ""
        page = get(base_url, path + following).require(what, shape)
        yield page
        cursor = page["next"]


def at_once[Item, Result](
    call: Callable[[Item], Result], items: Sequence[Item], threads_max: int = 16
) -> list[Result]:
    """Applies the function to all items in parallel, and returns the results in the order of the
    items."""
    return in_threads(call, items, threads_max)


def first_alive(urls: Iterable[str], *, local: bool = True) -> str:
    """Returns the first node that answers. ``local`` is true if the nodes belong to a cluster
    started by ``gitquorum up``. If DNS is too slow for a probe, it gets until ``TIMEOUT_S``.

    Raises:
        CommandError: UNAVAILABLE.
    """
    asked = list(urls)
    advice = (
        "start the cluster with: gitquorum up"
        if local
        else "check the network, and that the nodes are running"
    )
    reason = f"no node answers ({', '.join(asked)}); {advice}"
    give_up_at = time.monotonic() + TIMEOUT_S
    waiting = deque(asked)
    while waiting:
        url = waiting.popleft()
        try:
            if request(url, "GET", "/livez", timeout_s=PROBE_S, unknown=True).ok:
                return url
        except NodeSilent as error:
            if error.tls_failed:
                reason = str(error)
            elif isinstance(error.__cause__, names.SlowLookup):
                if time.monotonic() < give_up_at:
                    waiting.append(url)
                else:
                    reason = str(error)
    if asked and not local:
        reason += proxy.advice(*asked)
    raise CommandError(reason, Exit.UNAVAILABLE)


def not_a_node(url: str, answer: NodeAnswer) -> CommandError:
    found = f"it redirects to {answer.location}" if answer.location else f"HTTP {answer.status}"
    return CommandError(
        f"no gitquorum node answers at {url} ({found}); check the URL and its path",
        Exit.UNAVAILABLE,
    )


def refuse(answer: NodeAnswer, what: str) -> CommandError:
    """Converts an error response to a ``CommandError``.
    The HTTP status determines the exit code."""
    codes = {
        400: Exit.USAGE,
        404: Exit.NOT_FOUND,
        410: Exit.NOT_FOUND,
        422: Exit.USAGE,
        429: Exit.UNAVAILABLE,
        503: Exit.UNAVAILABLE,
        504: Exit.UNAVAILABLE,
    }
    code = codes.get(answer.status, Exit.FAILED)
    said = answer.reason
    if answer.status == 401:
        said = f"{said} {WHERE_TOKENS_ARE}"
    elif answer.status == 404 and answer.problem.get("title", said) != said:
        # Include the title, because the reason may not state the cause.
        said = f"{answer.problem['title']}. {said}"
    return CommandError(f"{what}: {said}", code)
