"""Turns an HTTP request into the arguments of the service of pull requests."""

from collections.abc import Callable, Sequence
from functools import partial

from api.disconnects import while_connected
from api.forwarding.http import KEPT_BYTES_MAX
from api.git.exchange import take_txn
from api.shared.jobs import jobs_of, run_job
from api.shared.request import ClientRequest
from api.shared.revisions import Rev
from node.protocol.model.names import RepositoryName
from node.protocol.model.register import Register
from node.records.pulls.commits import Commits, Diff
from node.records.pulls.records import Pull
from node.service.pulls.writes import Caller
from node.service.routing import to_first_voter
from node.service.workers.pulls.commits import WorkerCommits
from node.service.workers.pulls.jobs import PullJob, PullResult, Template


def caller_of(req: ClientRequest, name: RepositoryName, key: str | None = None) -> Caller:
    """A write can be forwarded only while this node still has the request's body."""
    length = req.request.headers.get("content-length")
    is_kept = length is not None and int(length) <= KEPT_BYTES_MAX
    elsewhere = to_first_voter(name.key) if is_kept else None
    return Caller(name, req.by, partial(take_txn, req.request.scope), key, elsewhere)


async def note_reading(
    req: ClientRequest, name: RepositoryName, pull: Pull, diff: Diff | None = None
) -> None:
    """Notes that the client is shown this diff, or else the present one."""
    readings = req.service.pulls.readings
    if req.request.method != "GET" or not readings.are_noted(req.register, pull, req.who):
        return
    if diff is None:
        fork = await commits_of(req).fork(req.register, pull.base_oid, pull.head_oid)
        diff = Diff(fork, pull.head_oid)
    await readings.note(name, req.by, pull, req.who, diff)


async def templates_of(req: ClientRequest) -> Sequence[Template]:
    """Returns the default branch's templates for a description."""
    default = req.register.refs.get(req.register.head)
    if default is None:
        return ()
    job_of = partial(PullJob, operation="templates", base="")
    return (await run_job(req, job_of, Rev(default.oid, default.oid), "")).templates


def commits_of(req: ClientRequest) -> Commits:
    """For reads. Their jobs share the request's time limit, and end if the client leaves."""

    async def run(register: Register, job_of: Callable[..., PullJob]) -> PullResult:
        async with while_connected(req.request.receive):
            return await jobs_of(req).run(register, job_of)

    return WorkerCommits(run)
