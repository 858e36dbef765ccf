"""Sets up urllib3 for the requests to one node.

Its connections look names up through ``names.py``, and wait while the node is alive
(``patient_response.py``). They also tell whether a request can have been sent, which urllib3's
errors do not.
"""

import socket
import ssl
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from http.client import HTTPException
from typing import Any, cast, override

from urllib3 import HTTPConnectionPool, HTTPSConnectionPool, PoolManager, ProxyManager
from urllib3.connection import HTTPConnection, HTTPSConnection
from urllib3.exceptions import HTTPError

from node.cli.client.connection import names, proxy
from node.cli.client.connection.patient_response import PatientResponse

SEND_BYTES = 256 * 1024


class NotConnected(HTTPError):
    """No connection came about, so the node has received no request."""


def pools_for(
    url: str, timeout_s: float, tls: ssl.SSLContext | None, is_alive: Callable[[], bool]
) -> PoolManager:
    """Returns a manager that uses the login's proxy, and never repeats a request."""
    options: dict[str, Any] = {"timeout": timeout_s, "retries": False, "blocksize": SEND_BYTES}
    if tls:
        options |= {"ssl_context": tls, "cert_reqs": tls.verify_mode}
    via = proxy.proxy_for(url)
    pools = (
        ProxyManager(str(via), proxy_headers=via.headers, **options)
        if via
        else PoolManager(**options)
    )
    pools.pool_classes_by_scheme = {
        "http": partial(_PlainPool, is_alive=is_alive),  # type: ignore[dict-item]
        "https": partial(_EncryptedPool, is_alive=is_alive),  # type: ignore[dict-item]
    }
    return pools


def close_all(pools: PoolManager) -> None:
    """``clear`` alone leaves the sockets to the garbage collector."""
    for key in pools.pools.keys():  # noqa: SIM118
        pools.pools[key].close()
    pools.clear()


def cause_of(error: BaseException) -> BaseException:
    """Returns the error of the socket, of TLS or of ``http.client`` that urllib3 has wrapped."""
    if not isinstance(error, HTTPError):
        return error
    inner = [each for each in (error.__cause__, *error.args) if isinstance(each, BaseException)]
    return cause_of(inner[0]) if inner else error


class _Plain(HTTPConnection):
    def __init__(self, *, is_alive: Callable[[], bool], **options: Any) -> None:
        super().__init__(**options)
        self.response_class = partial(PatientResponse, is_alive)  # type: ignore[assignment]

    @override
    def _new_conn(self) -> socket.socket:
        sock = names.connect(self._dns_host, self.port, cast("float", self.timeout))
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return sock

    @override
    def connect(self) -> None:
        try:
            super().connect()
        except (OSError, HTTPException) as error:
            raise NotConnected from error

    @override
    def request(self, *arguments: Any, **options: Any) -> None:
        # A node may refuse before it has read the body. urllib3 expects that only on Unix.
        with suppress(ConnectionError):
            super().request(*arguments, **options)


class _Encrypted(_Plain, HTTPSConnection):
    @override
    def connect(self) -> None:
        super().connect()
        self.is_verified = True  # urllib3 would warn if the caller has turned the check off
        self.certificate = cast("ssl.SSLSocket", self.sock).getpeercert(binary_form=True)


class _PlainPool(HTTPConnectionPool):
    ConnectionCls = _Plain


class _EncryptedPool(HTTPSConnectionPool):
    ConnectionCls = _Encrypted
