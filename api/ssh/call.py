"""One client's git command.
It runs as a series of requests, each validated, counted and logged like an HTTP request."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from time import monotonic

from api.authorization import admitted, client_of, note
from api.forwarding.upstream import Upstream
from api.freshness import Freshness, freshness_of
from api.git import reads
from api.git.body import ClientGone
from api.git.budget import Budget
from api.git.exchange import ClientStalled, GitExchange
from api.git.problems import FAILURES, problem_of
from api.problems import new_request_id
from api.rate_limiter import RateLimiter
from api.request_log import ReadKind, RequestLog, RequestLogEntry
from api.ssh.channel import Channel
from node.common.ports.errors import FetchRefused
from node.config import Config
from node.protocol.model.names import RepositoryName
from node.protocol.model.object_format import ObjectFormat
from node.protocol.model.register import Register
from node.records.access.credentials.expiry import warning
from node.records.access.rules import Credential, Right
from node.service.facade import Service
from node.service.health.list_gate import ListGate
from node.service.routing import Elsewhere


class Failed(Exception):
    """Ends the command with exit code 1. The message is one line for the user."""


@dataclass(slots=True)
class SshContext:
    """The state that all SSH calls on a node share."""

    service: Service
    config: Config
    request_log: RequestLog
    budget: Budget
    rate_limiter: RateLimiter
    upstream: Upstream | None = None
    list_gate: ListGate | None = None


@dataclass(frozen=True, slots=True)
class Call:
    ssh_context: SshContext
    channel: Channel
    by: Credential
    program: str
    """The program's name, such as ``git-upload-pack``."""
    right: Right
    name: RepositoryName

    @property
    def fresh(self) -> Freshness:
        return freshness_of([], [], self.ssh_context.config)

    @asynccontextmanager
    async def request(
        self,
        route: str,
        *,
        pack: ObjectFormat | None = None,
        shows: bool = True,
        kind: ReadKind = "unknown",
    ) -> AsyncIterator[GitExchange]:
        """Authorizes and logs one request (S2). Set ``shows`` if the response reveals refs or
        objects, so that it is audited.

        Raises:
            Failed: for every refusal.
        """
        ssh_context = self.ssh_context
        log_entry = RequestLogEntry(new_request_id(), route, monotonic(), status=200)
        access = ssh_context.service.access
        scope = self.channel.scope(log_entry)

        try:
            who = await admitted(
                access, self.by, self.right, self.name, scope, ssh_context.rate_limiter
            )
            exchange = self.channel.exchange(scope, pack=pack)
            exchange.client = client_of(access, who, scope)
            exchange.warning = warning(who, access.now)
            ssh_context.rate_limiter.count(exchange.client)
            if shows:
                what = f"ssh {self.program}"
                only_reads = self.right <= Right.READ
                note(access, who, what, self.name.key, scope, reads=only_reads, kind=kind)
            yield exchange
        except (ClientGone, ClientStalled) as gone:
            log_entry.record("left", str(gone))
            raise Failed(str(gone)) from gone
        except FetchRefused as refused:
            log_entry.record("refused", str(refused))
            raise Failed(str(refused)) from refused
        except FAILURES as error:
            problem = problem_of(error)
            log_entry.refuse(problem)
            log_entry.status = problem.kind.status
            said = problem.detail or problem.kind.advice
            if problem.kind.slug == "repository-absent":
                said = not_found(said)
            raise Failed(said) from error
        except asyncio.CancelledError:
            log_entry.record("left", "the connection was closed")
            raise
        except Elsewhere:
            log_entry.route = "peer"  # the request is forwarded, so the voter counts it
            raise
        except Failed:
            raise
        except Exception as error:
            log_entry.record("failed", repr(error))
            raise
        finally:
            ssh_context.request_log.end(log_entry, scope)

    async def read(self, exchange: GitExchange) -> Register:
        return await reads.to_fetch(self.ssh_context.service, exchange, self.name, self.fresh)

    async def check(self) -> None:
        await self.ssh_context.service.access.require(self.by, self.right, self.name)


def not_found(reason: str) -> str:
    """Prefixes the message with the text that VS Code uses to recognize a missing repository."""
    return f"Repository not found: {reason}"
