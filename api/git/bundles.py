"""Bundle URIs (git's ``Documentation/technical/bundle-uri``): a clone downloads most objects as one
cacheable file.

    command=bundle-uri                   returns the URL of the newest bundle, if there is one
    GET bundles/KEEPER-SHA256.bundle     returns the bundle, from the node that stores it

Voters forward the command to the first voter, so a cluster normally has one bundle URL per
repository. A failed download is harmless: git warns and clones as usual. But an error in response
to the command would abort the clone.
"""

import re
from contextlib import aclosing, suppress
from http import HTTPStatus

from api.etags import names_etag
from api.git.exchange import GitExchange, Header
from api.git.pkt import FLUSH_PKT, pkt_lines
from api.git.problems import git_problem
from api.outpost_routing import region_of
from api.ranges import UNTRUSTED, Part, part_of
from node.common.ports.errors import NodeError
from node.config import Config
from node.protocol.model.names import RepositoryName
from node.protocol.model.register import Register
from node.records.access.rules import Credential, Right, Ruling
from node.service.facade import Service
from node.service.read.bundles import SpooledBundle
from node.service.routing import require_first

PATH = re.compile(r"bundles/([0-9a-f]{8})-([0-9a-f]{64})\.bundle")

CACHED_S = 300
"""How long a shared cache may serve a bundle before checking that the bundle is still public and
has not been withdrawn."""

_SHARED: Header = (b"cache-control", b"public, max-age=%d, must-revalidate" % CACHED_S)
_PRIVATE: Header = (b"cache-control", b"private, no-store")


def offered(config: Config, name: RepositoryName, register: Register) -> bool:
    """Whether to advertise bundles."""
    fits = config.bundle_bytes_min <= register.pack_bytes < config.bundles_bytes_max
    return fits and not region_of(name)


async def bundle_list(
    service: Service, config: Config, name: RepositoryName, base_url: str, register: Register
) -> bytes:
    """Answers ``bundle-uri`` with an absolute URL. A relative URL would inherit the password, which
    git prints on errors."""
    lines = ["bundle.version=1", "bundle.mode=all"]
    if offered(config, name, register):
        require_first(register.repository)
        with suppress(NodeError):
            bundle = await service.bundles.for_clone(register.repository)
            if bundle:
                cache = config.bundle_url
                if cache and not config.withholds(cache) and await _is_public(service, name):
                    base_url = cache
                file = f"{service.bundles.keeper_tag(register.repository)}-{bundle.sha256}.bundle"
                lines.append(f"bundle.all.uri={base_url}/{name}.git/bundles/{file}")
    return pkt_lines(lines) + FLUSH_PKT


async def send_bundle(
    exchange: GitExchange, service: Service, name: RepositoryName, register: Register, sha256: str
) -> None:
    bundle = await service.bundles.find(register.repository, sha256)
    if bundle is None:
        raise git_problem("bundle-absent")

    # Omit the version and consistency headers, which a cache would store.
    exchange.position = exchange.consistency = None
    etag = f'"{sha256}"'
    caching = _SHARED if await _is_public(service, name) else _PRIVATE
    headers = [caching, (b"etag", etag.encode())]

    cached_etags = exchange.headers.get(b"if-none-match", b"").decode("latin-1")
    if names_etag(cached_etags, etag):
        await exchange.start(HTTPStatus.NOT_MODIFIED, b"application/octet-stream", headers)
    else:
        part = part_of(exchange.headers, bundle.size_bytes, etag)
        await _send_bytes(exchange, bundle, part, headers)
    await exchange.end()


async def _send_bytes(
    exchange: GitExchange, bundle: SpooledBundle, part: Part, headers: list[Header]
) -> None:
    if exchange.method == "HEAD":
        pieces = bundle.read(0, 0)
    elif part.is_whole:
        pieces = bundle.read(0, part.end)
    else:
        pieces = part.cut(bundle.read_verified(part.first), part.first)

    async with aclosing(pieces):
        # Read before sending headers, so that a failure can still set the status.
        piece = await anext(pieces, b"")
        await exchange.start(
            part.status, b"application/octet-stream", [*headers, *UNTRUSTED, *part.headers]
        )
        while piece:
            await exchange.write(piece)
            piece = await anext(pieces, b"")


async def _is_public(service: Service, name: RepositoryName) -> bool:
    decision = await service.access.decide(Credential(), Right.FETCH, name)
    return decision.answer is Ruling.ALLOWED
