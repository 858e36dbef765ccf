"""Git smart HTTP as an ASGI application: ``/{owner}/{repo}.git/…``, for stock git clients.

    GET  info/refs?service=git-upload-pack     advertise.py      answered in process
    GET  info/refs?service=git-receive-pack    advertise.py      answered in process
    POST git-upload-pack                       upload_pack.py    ls-refs in process, packs from git
    POST git-receive-pack                      receive_pack.py   the quorum decides
    GET  bundles/…                             bundles.py        cacheable bundle files

This module handles paths and headers. It leaves all access to disk and git to the node's services.
Other paths under ``.git/`` belong to the dumb protocol, which is not served: it would expose the
files of a lagging replica. References: gitprotocol-http(5), git-http-backend(1).
"""

import re
from functools import lru_cache, partial
from urllib.parse import parse_qs

from starlette.types import Receive, Scope, Send

from api.authorization import GIT, admitted, client_of, note, secret_of
from api.git import advertise, bundles, moved, reads
from api.git.body import ClientGone
from api.git.budget import Budget
from api.git.exchange import GitExchange
from api.git.pkt import FLUSH_PKT, pkt
from api.git.problems import FAILURES, git_problem, problem_of
from api.git.receive_pack import answer_repeat, receive_pack
from api.git.refusals import refuse
from api.git.upload_pack import send_pieces, upload_pack
from api.hosts import check_host
from api.outpost_routing import nearest, nearest_for
from api.problems import problem
from api.rate_limiter import RateLimiter
from api.request_log import ReadKind
from api.site import base_url
from node.common.ports.errors import ReadRefused
from node.config import Config
from node.protocol.model.ids import RepoId
from node.protocol.model.names import PUSH_MIRROR_HEADER, RepositoryName
from node.protocol.model.register import Register
from node.records.access.credentials.expiry import warning
from node.records.access.protection.shown_refs import ShownRefs
from node.records.access.rules import AccessRefused, Credential, Right, Ruling
from node.service.facade import Service
from node.service.routing import Elsewhere, allow_stand_in, require_local, require_node

QUERY_FIELDS_MAX = 16

_PATH = re.compile(r"/([^/]+)/([^/]+)\.git/(.+)", re.DOTALL)


class SmartHttp:
    """Routes, authorizes and serves smart HTTP requests."""

    def __init__(self, service: Service, config: Config) -> None:
        self._service = service
        self._config = config
        self.rate_limiter = RateLimiter(config)
        request_bytes_max = max(config.fetch_request_bytes_max, config.push_commands_bytes_max)
        self.budget = Budget(request_bytes_max, waiting_max=config.connections_max)
        """The memory budget for requests. SSH shares both this budget and the rate limiter."""

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        exchange = GitExchange(scope, receive, send, self._config)
        try:
            await self._dispatch(exchange)
        except FAILURES as error:
            if isinstance(error, ClientGone):
                exchange.log_entry.record("left", str(error))
                return
            if exchange.started:
                # Leave the response truncated, so that the client detects the failure.
                exchange.log_entry.refuse(problem_of(error))
                return
            if isinstance(error, ReadRefused) and error.position is not None:
                exchange.position = error.position
            await refuse(exchange, scope["path"], problem_of(error))

    async def _dispatch(self, exchange: GitExchange) -> None:
        scope = exchange.scope
        check_host(scope, self._config)
        match = _PATH.fullmatch(scope["path"].removeprefix(scope.get("root_path", "")))
        if match is None:
            raise problem("no-such-path")
        name = RepositoryName.parse(f"{match[1]}/{match[2]}")
        what = match[3]

        if what == "info/refs":
            _check_method(exchange, "GET", "HEAD")
            service = _service(scope["query_string"])
            shows_refs = service != "git-upload-pack" or _protocol_version(exchange) != 2
            kind: ReadKind | None = "refs" if shows_refs else None
            allow_stand_in()
            name, by = await self._admit(exchange, name, service, kind)
            await self._advertise(exchange, name, service, by)
        elif what in GIT:
            exchange.log_entry.route = "push" if what == "git-receive-pack" else "clone"
            _check_method(exchange, "POST")
            _check_media_type(exchange, what)
            exchange.may_be_repeat = what == "git-receive-pack"
            allow_stand_in()
            try:
                name, by = await self._admit(exchange, name, what, "unknown")
            except AccessRefused as refused:
                if not await self._answer_repeat(exchange, name, refused):
                    raise
                return
            exchange.moved = moved.notice(name, base_url(self._config, scope))
            await self._serve(exchange, name, what, by)
        elif bundle := bundles.PATH.fullmatch(what):
            _check_method(exchange, "GET", "HEAD")
            exchange.log_entry.route = "clone"
            await self._serve_bundle(exchange, name, tag=bundle[1], sha256=bundle[2])
        else:
            raise git_problem("dumb-http")

    async def _answer_repeat(
        self, exchange: GitExchange, name: RepositoryName, refused: AccessRefused
    ) -> bool:
        """Answers the repeat of a committed push whose client may now only read, as in an archived
        repository. Returns False for any other request."""
        if not (exchange.may_be_repeat and exchange.stock_git):
            return False
        if refused.decision.answer is not Ruling.FORBIDDEN:
            return False

        access = self._service.access
        by = await self._credential(exchange)
        resolved = await access.resolve(name, by)
        name = nearest(access, resolved, exchange.scope)
        if access.judge(by, Right.READ, name).answer is not Ruling.ALLOWED:
            return False
        await require_local(name.key)
        return await answer_repeat(exchange, self._service, self.budget, name, by)

    async def _serve_bundle(
        self, exchange: GitExchange, name: RepositoryName, tag: str, sha256: str
    ) -> None:
        try:
            name, _ = await self._admit(exchange, name, "git-upload-pack", "bundle")
        except Elsewhere as elsewhere:
            self._require_keeper(elsewhere.repository, tag)
            raise
        self._require_keeper(name.key, tag)
        register = await reads.to_fetch(self._service, exchange, name, reads.freshness(exchange))
        await exchange.until_gone(
            bundles.send_bundle(exchange, self._service, name, register, sha256)
        )

    def _require_keeper(self, repository: RepoId, tag: str) -> None:
        keeper = self._service.bundles.keeper(repository, tag)
        if keeper is not None:
            require_node(repository, keeper)

    async def _admit(
        self, exchange: GitExchange, name: RepositoryName, service: str, kind: ReadKind | None
    ) -> tuple[RepositoryName, Credential]:
        """Authorizes the request, and returns the resolved name and the credential. Raises
        ``AccessRefused``. Without a ``kind``, the access is not logged. That suits the v2
        capability advertisement, which reveals no refs or objects."""
        scope = exchange.scope
        access = self._service.access
        by = await self._credential(exchange)
        resolved = await access.resolve(name, by)
        name = nearest_for(access, resolved, scope, by, GIT[service])
        who = await admitted(access, by, GIT[service], name, scope, self.rate_limiter)

        exchange.client = client_of(access, who, scope)
        exchange.warning = warning(who, access.now)
        self.rate_limiter.count(exchange.client)
        if kind:
            is_fetch = service == "git-upload-pack"
            note(access, who, service, name.key, scope, reads=is_fetch, kind=kind)
        return name, by

    async def _credential(self, exchange: GitExchange) -> Credential:
        given = [
            value.decode("latin-1")
            for header, value in exchange.scope["headers"]
            if header == b"authorization"
        ]
        return await self._service.access.credential(secret_of(given, basic=True))

    async def _advertise(
        self, exchange: GitExchange, name: RepositoryName, service: str, by: Credential
    ) -> None:
        fresh = reads.freshness(exchange)
        head = pkt(f"# service={service}\n".encode()) + FLUSH_PKT
        if service == "git-receive-pack":
            register = await reads.to_push(self._service, exchange, name, by, fresh)
            self._service.writes.repeats.advertised(register, by)
            user_agent = exchange.headers.get(b"user-agent", b"")
            shown = ShownRefs(self._service.access.state, register)
            is_mirror = PUSH_MIRROR_HEADER.lower().encode() in exchange.headers
            withheld = [] if is_mirror else shown.withheld()
            pieces = advertise.receive_pack(register, withheld, head, user_agent)
        elif _protocol_version(exchange) == 2:
            register = await reads.for_capabilities(self._service, exchange, name, fresh)
            offered = bundles.offered(self._config, name, register)
            pieces = iter((head + advertise.upload_pack_v2(register, bundles=offered),))
        else:
            register = await reads.to_fetch(self._service, exchange, name, fresh)
            pieces = await advertise.prepared(
                lambda each: advertise.upload_pack_v0(each, head), self._service, register, by
            )
        await send_pieces(exchange, f"application/x-{service}-advertisement".encode(), pieces)

    async def _serve(
        self, exchange: GitExchange, name: RepositoryName, what: str, by: Credential
    ) -> None:
        fresh = reads.freshness(exchange)
        if what == "git-receive-pack":
            await reads.find(self._service, exchange, name)
            await receive_pack(exchange, self._service, self.budget, name, by)
            return

        async def read() -> Register:
            """Checks access again, because access may have been revoked while the client was
            slowly sending its request."""
            credential = await self._credential(exchange)
            await self._service.access.require(credential, GIT[what], name)
            return await reads.to_fetch(self._service, exchange, name, fresh)

        version = _protocol_version(exchange)
        url = base_url(self._config, exchange.scope)
        bundle_list = partial(bundles.bundle_list, self._service, self._config, name, url)
        await upload_pack(
            exchange,
            self._service,
            self.budget,
            version=version,
            by=by,
            read=read,
            bundle_list=bundle_list,
        )


def _check_method(exchange: GitExchange, *allowed: str) -> None:
    if exchange.method not in allowed:
        raise problem("method-not-allowed", headers={"Allow": ", ".join(allowed)})


def _check_media_type(exchange: GitExchange, service: str) -> None:
    expected = f"application/x-{service}-request"
    given = exchange.headers.get(b"content-type", b"").decode("latin-1")
    if given != expected:
        raise git_problem("git-media-type", f"expected POST with Content-Type '{expected}'")


@lru_cache(maxsize=16)
def _service(query: bytes) -> str:
    try:
        fields = parse_qs(
            query.decode("ascii"), keep_blank_values=True, max_num_fields=QUERY_FIELDS_MAX
        )
    except ValueError:
        raise git_problem("unsupported-service", "invalid query string") from None
    match fields.get("service"):
        case None:
            raise git_problem("dumb-http")
        case [service] if service in GIT:
            return service
        case given:
            raise git_problem("unsupported-service", f"unsupported service: {given[0][:100]!r}")


def _protocol_version(exchange: GitExchange) -> int:
    """Parses ``Git-Protocol``, a colon-separated list.
    Version 1 only adds a version line, and is served as version 0."""
    words = exchange.headers.get(b"git-protocol", b"").split(b":")
    return 2 if b"version=2" in words else 0
