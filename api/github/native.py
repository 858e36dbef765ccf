"""``POST /repos/{owner}/{repo}/commits``: commits many files in one push.

The idempotency key is stored with the push. Each attempt reads the branch, searches for the key,
and then updates the branch by compare-and-set. If two attempts share a key, the later attempt
either finds the earlier push, or is rejected by the coordinator (D6) and retries.
"""

from hashlib import sha256

import msgspec
from fastapi import Request, Response

from api.authorization import WRITE, Served
from api.freshness import position_headers
from api.github.pushes import branch_ref, update_ref
from api.github.request import NO_REV, ApiRequest, Backend
from api.outpost_routing import region_of
from api.problems import problem
from api.rest.answers import answer
from api.rest.bodies import check_media_type
from api.rest.openapi import POSITION_HEADERS, documented
from api.rest.outcomes import committed, note, unconfirmed
from api.rest.parameters import KeyHeader, Name, key_of
from api.rest.router import Routes, route
from api.shared.revisions import Rev
from node.common.answers.outcomes import PARENT, FilesCommitted, Unsettled
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.model.change import RefUpdate
from node.protocol.model.ids import RefName
from node.service.workers.objects.calls import CallResult, CommitFiles, CommitTarget

_PROBLEMS = (
    "no-such-path",
    "content-absent",
    "conflict",
    "push-refused",
    "read-unavailable",
    "not-ready",
)

FILES_EXAMPLE = {
    "branch": "main",
    "expected_head": PARENT,
    "message": "Release 1.1",
    "files": [{"path": "VERSION", "content": "1.1\n"}, {"path": "VERSION.old", "content": None}],
}


class CommitRoutes(Routes):
    tag = "repositories"

    def __init__(self, backend: Backend) -> None:
        self._backend = backend

    @route("POST", "/repos/{owner}/{repo}/commits", WRITE, Served.BY_NEAREST_COPY)
    @documented(
        "commitFiles",
        {201: FilesCommitted, 202: Unsettled},
        _PROBLEMS,
        headers=POSITION_HEADERS,
        body=CommitFiles,
        example=FILES_EXAMPLE,
    )
    async def commit(
        self, request: Request, name: Name, idempotency_key: KeyHeader = None
    ) -> Response:
        """Write and delete files in one commit.
        This is a push: protection, pre_receive and webhooks apply."""
        key = key_of(request)
        check_media_type(request)
        async with self._backend.open(request) as req:
            result, outcome = await _Commit(req, key).run()
        note(request, outcome)
        if outcome.kind in (OutcomeKind.UNKNOWN, OutcomeKind.ABORTED):
            return unconfirmed(name, outcome)
        made = msgspec.json.decode(result.body)
        region = region_of(name)
        shown = FilesCommitted(
            **committed(name, outcome, req.config.me),
            ref=_update(outcome).ref,
            commit=made["commit"],
            tree=made["tree"],
            parent=made["parent"],
            outcome="outpost" if region else "committed",
            outpost=region,
        )
        if not region:
            del shown["outpost"]
        return answer(shown, 201, position_headers(outcome.position))


class _Commit:
    def __init__(self, req: ApiRequest, key: str | None) -> None:
        self._req = req
        self._given_key = key
        self._target = req.decode_body(CommitTarget)
        self._earlier: Outcome | None = None

    async def run(self) -> tuple[CallResult, Outcome]:
        ref = branch_ref(self._target.branch)
        result, outcome = await update_ref(self._req, ref, self._build, self._key)
        if outcome is not None:
            return result, outcome
        assert self._earlier is not None, "a new commit always moves the branch"
        update = _update(self._earlier)
        if ref not in (None, update.ref):
            raise problem("key-reused", "This Idempotency-Key was already used for another branch.")
        return await self._req.run("repeat_commit", Rev(update.new, update.new)), self._earlier

    def _key(self) -> str | None:
        """Returns the idempotency key, scoped to this client and this repository. A recreated
        repository gets a new scope. A repository token is identified by the repository's id,
        because the repository may be renamed between two attempts."""
        register = self._req.register
        holder = self._req.who.holder
        scoped = (
            f"{register.deleted_at_version} {register.repository if '/' in holder else holder} "
            f"{self._given_key}"
        )
        return self._given_key and f"commit {sha256(scoped.encode()).hexdigest()}"

    async def _build(self, ref: RefName, old: str) -> CallResult:
        req = self._req
        asked = self._target
        key = self._key()
        if key:
            self._earlier = await req.service.writes.pushed_with(
                await req.target(), key, req.register.position.version
            )
            if self._earlier is not None:
                return CallResult(oid=old)
        if asked.expected_head not in (msgspec.UNSET, old or None):
            state = f"is at {old}" if old else "does not exist"
            raise problem("conflict", f"expected_head is stale: {ref} {state}.", head=old or None)
        if not (old or asked.base) and req.register.head in req.register.refs:
            raise problem(
                "content-absent",
                f"{ref} does not exist. To create the branch, give a base revision.",
            )
        base = await req.revision(asked.base) if asked.base and not old else NO_REV
        return await req.run("commit_files", Rev(ref, old), base=base)


def _update(outcome: Outcome) -> RefUpdate:
    assert outcome.change is not None
    return next(
        request.updates[0] for request in outcome.change.requests if request.txn == outcome.txn
    )
