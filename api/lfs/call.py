"""One git-lfs request: its caller, its repository, its JSON body, and its response."""

from dataclasses import dataclass, replace
from http import HTTPStatus

import msgspec
from starlette.types import Scope

from api.authorization import admitted, client_of, note
from api.git import reads
from api.git.exchange import GitExchange
from api.lfs.problems import lfs_problem
from api.problems import problem
from api.rate_limiter import RateLimiter
from node.common.ports.errors import RepositoryAbsent
from node.common.text.files import InvalidFile, decode
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.model.names import RepositoryName
from node.protocol.model.reasons import Reason
from node.protocol.model.register import Register
from node.records.access.rules import Credential, Right, Who
from node.service.facade import Service
from node.service.read.reads import Bounded, Consistency

MEDIA_TYPE = b"application/vnd.git-lfs+json"
JSON_BYTES_MAX = 256 * 1024
RECENT_S = 1.0


@dataclass(frozen=True, slots=True)
class Call:
    service: Service
    rate_limiter: RateLimiter
    exchange: GitExchange
    name: RepositoryName
    by: Credential

    async def admit(self, right: Right, what: str = "", *, read: bool = False) -> Who:
        """Authorizes the request. Call it before reading the body or the repository.
        ``what`` names the request in the log."""
        access = self.service.access
        scope = self.exchange.scope
        who = await admitted(access, self.by, right, self.name, scope, self.rate_limiter, read=read)
        self.exchange.client = client_of(access, who, scope)
        self.rate_limiter.count(self.exchange.client)
        if what:
            note(access, who, f"lfs {what}", self.name.key, scope, reads=right <= Right.READ)
        return who

    async def register(self) -> Register:
        fresh = reads.freshness(self.exchange)
        return await reads.read(self.service, self.exchange, self.name, fresh)

    async def newest_register(self) -> Register:
        """Reads for a write, which ignores a weaker consistency.
        An old copy may list a file that is gone, or lack a lock."""
        fresh = replace(reads.freshness(self.exchange), consistency=Consistency.LINEARIZABLE)
        return await reads.read(self.service, self.exchange, self.name, fresh)

    async def recent_register(self) -> Register:
        """Like ``newest_register``, but reuses a majority's answer from the last ``RECENT_S``.
        It suits a write whose vote checks all that must not be outdated."""
        fresh = replace(reads.freshness(self.exchange), consistency=Bounded(RECENT_S))
        try:
            register = await reads.read(self.service, self.exchange, self.name, fresh)
        except RepositoryAbsent:
            return await self.newest_register()
        finally:
            self.exchange.consistency = Consistency.LINEARIZABLE  # as the write will be
        return register

    async def json[T](self, shape: type[T]) -> T:
        """Decodes the body. The LFS media type is required, so that a cross-site HTML form cannot
        abuse a saved password."""
        media_type, _, _ = self.exchange.headers.get(b"content-type", b"").partition(b";")
        if media_type.strip().lower() != MEDIA_TYPE:
            raise problem("unsupported-media-type", f"send {MEDIA_TYPE.decode()}")

        pieces = self.exchange.body.pieces(JSON_BYTES_MAX, "the request")
        body = b"".join([piece async for piece in pieces])
        try:
            return msgspec.json.decode(decode(body, "The request body"), type=shape)
        except msgspec.ValidationError as error:
            raise problem("invalid-request", str(error)) from error
        except (msgspec.DecodeError, InvalidFile, RecursionError) as error:
            raise problem("malformed-json") from error

    async def answer(self, document: object, status: HTTPStatus = HTTPStatus.OK) -> None:
        await self.exchange.answer(status, MEDIA_TYPE, msgspec.json.encode(document))

    def committed(self, outcome: Outcome) -> None:
        """Raises unless the change is committed.
        An unknown outcome is reported as 503, because git-lfs can only retry."""
        self.exchange.log_entry.transaction = outcome.txn
        self.exchange.position = outcome.position or self.exchange.position
        match outcome.kind:
            case OutcomeKind.REJECTED if outcome.code is Reason.REPOSITORY_ABSENT:
                raise RepositoryAbsent(f"repository {self.name} does not exist")
            case OutcomeKind.REJECTED:
                raise lfs_problem("not-taken", outcome.reason)
            case OutcomeKind.ABORTED:
                raise problem("quorum-not-reached", f"{outcome.reason}; try again")
            case OutcomeKind.UNKNOWN:
                self.exchange.log_entry.record("unknown", outcome.reason)
                raise problem("quorum-not-reached", f"outcome unknown: {outcome.reason}; try again")


def shown(scope: Scope) -> list[str]:
    """Returns the first ``Authorization`` header. git-lfs sends two if ``http.extraHeader`` adds
    one, which is common in CI. A proxy such as Envoy joins them with a comma."""
    for header, value in scope["headers"]:
        if header == b"authorization":
            return [value.decode("latin-1").partition(",")[0]]
    return []
