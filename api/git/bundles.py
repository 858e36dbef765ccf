"""Bundle URIs (git's ``Documentation/technical/bundle-uri``): a clone downloads most objects as a file that caches may keep.

    command=bundle-uri           names the list, without looking for a bundle
    GET bundles/list             names the newest bundle, if there is one
    GET bundles/SHA256.bundle    its bytes

Every node passes both GETs to the same voter, so a cluster has one address for one bundle. After a failure, git warns and
clones as usual.
"""

import re
from contextlib import aclosing
from http import HTTPStatus

from api.etags import names_etag
from api.git.exchange import GitExchange, Header
from api.git.pkt import FLUSH_PKT, pkt_lines
from api.git.problems import git_problem
from api.outposts import region_of
from api.ranges import file_headers, range_of
from node.access.lists import asked_of
from node.access.rules import Credential, Right, Ruling
from node.config import Config
from node.ports.bundles import Bundle
from node.ports.service import Service
from node.protocol.names import RepositoryName
from node.protocol.register import Register

PATH = re.compile(r"bundles/(?:list|([0-9a-f]{64})\.bundle)")

CACHED_S = 300
"""How long a shared cache may serve a bundle before it asks whether that is still public, and not withdrawn."""

_SHARED: Header = (b"cache-control", b"public, max-age=%d, must-revalidate" % CACHED_S)
_PRIVATE: Header = (b"cache-control", b"private, no-store")


def offered(service: Service, config: Config, name: RepositoryName, register: Register) -> bool:
    """Below level 2, nodes do not forward requests."""
    large = config.bundle_bytes_min <= register.pack_bytes and config.bundles_bytes_max > 0
    return large and service.access.snapshot.lists.enabled and not region_of(name)


def advertisement(name: RepositoryName) -> bytes:
    """The address is relative to the clone's URL, whose host, path and credentials it keeps."""
    uri = f"../{str(asked_of(name)).partition('/')[2]}.git/bundles/list"
    return pkt_lines(["bundle.version=1", "bundle.mode=all", f"bundle.list.uri={uri}"]) + FLUSH_PKT


async def send_list(exchange: GitExchange, service: Service, name: RepositoryName, register: Register) -> None:
    config, lines = exchange.config, ["[bundle]", "version = 1", "mode = all"]
    if offered(service, config, name, register) and (bundle := await service.bundles.for_clone(register.repository)):
        base = f"{config.bundle_url}/{name}.git/bundles/" if config.bundle_url and await _is_public(service, name) else ""
        lines += ['[bundle "all"]', f'uri = "{base}{bundle.sha256}.bundle"']
    await exchange.answer(HTTPStatus.OK, b"text/plain; charset=utf-8", "\n".join([*lines, ""]).encode(), [_PRIVATE])


async def send_bundle(exchange: GitExchange, service: Service, name: RepositoryName, register: Register, sha256: str) -> None:
    if (bundle := await service.bundles.find(register.repository, sha256)) is None:
        raise git_problem("bundle-absent")
    exchange.position = exchange.consistency = None  # a cache would keep them
    etag = f'"{sha256}"'
    headers = [_SHARED if await _is_public(service, name) else _PRIVATE, (b"etag", etag.encode())]
    if names_etag(exchange.headers.get(b"if-none-match", b"").decode("latin-1"), etag):
        await exchange.start(HTTPStatus.NOT_MODIFIED, b"application/octet-stream", headers)
    else:
        same = exchange.headers.get(b"if-range", etag.encode()) == etag.encode()
        part = range_of(exchange.headers.get(b"range", b""), bundle.size_bytes) if same else None
        await _send_bytes(exchange, bundle, part, headers)
    await exchange.end()


async def _send_bytes(exchange: GitExchange, bundle: Bundle, part: tuple[int, int] | None, headers: list[Header]) -> None:
    first, end = part or (0, bundle.size_bytes)
    async with aclosing(bundle.read(first, first if exchange.method == "HEAD" else end)) as pieces:
        piece = await anext(pieces, b"")  # a refusal is still possible
        status = HTTPStatus.PARTIAL_CONTENT if part else HTTPStatus.OK
        await exchange.start(status, b"application/octet-stream", [*headers, *file_headers(part, bundle.size_bytes)])
        while piece:
            await exchange.write(piece)
            piece = await anext(pieces, b"")


async def _is_public(service: Service, name: RepositoryName) -> bool:
    return (await service.access.decide(Credential(), Right.FETCH, name)).answer is Ruling.ALLOWED
