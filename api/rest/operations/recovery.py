"""``POST /-/recover``: an operator recovers a repository from the copy on the node that receives
the request.

``GET /-/stranded`` lists the repositories that need recovery, and ``GET /-/stored/{id}`` shows one
repository in any state. The two GET routes exist for the command line, and are not part of the
public API.
"""

import msgspec
from fastapi import Request, Response

from api.authorization import CLUSTER_ADMIN, OPERATOR
from api.problems import problem
from api.rest.answers import answer, struct_answer
from api.rest.bodies import read_json
from api.rest.openapi import documented
from api.rest.parameters import Name
from api.rest.router import ServiceRoutes, route
from node.common.answers.recovery import Recovered
from node.protocol.model.ids import NodeId
from node.protocol.model.names import RepositoryName
from node.service.quorum_loss.reports import RecoveryRefused, RecoveryReport

BODY_BYTES_MAX = 1024


class Recover(msgspec.Struct, forbid_unknown_fields=True):
    """Without `accept_loss`, the request is a dry run.
    With `by_id`, `repo_id` is the ID of a repository in any state."""

    repo_id: str
    accept_loss: bool = False
    by_id: bool = False


class RecoveryRoutes(ServiceRoutes):
    tag = "nodes"
    has_etags = False

    @route("GET", "/-/stranded", CLUSTER_ADMIN)
    async def stranded(self, after: str = "", voter: str = "") -> Response:
        """Returns a page of the repositories that have lost their majority, or that have ``voter``
        as one of their voters."""
        return struct_answer(
            await self._service.recovery.stranded(after, voter=NodeId(voter) or None)
        )

    @route("GET", "/-/stored/{owner}/{repo}", CLUSTER_ADMIN)
    async def stored(self, name: Name) -> Response:
        """The voters and copies of the repository with this ID."""
        return struct_answer(await self._service.recovery.stored(name.key))

    @route("POST", "/-/recover", OPERATOR)
    @documented(
        "recoverRepository",
        {200: Recovered},
        ("bad-name", "repository-absent", "recovery-refused", "read-unavailable"),
        body=Recover,
        example={"repo_id": "alice/project"},
    )
    async def recover(self, request: Request) -> Response:
        """Recover a repository from this node's copy, after a majority of its voters is permanently
        lost. Repeat the request while the response's state is `copying`."""
        body = await read_json(request, Recover, self._config, BODY_BYTES_MAX)
        name = RepositoryName.parse(body.repo_id)
        try:
            report = await self._service.recovery.recover(
                request.state.who.name, name, accept_loss=body.accept_loss, by_id=body.by_id
            )
        except RecoveryRefused as error:
            raise problem("recovery-refused", str(error)) from error
        return answer(_recovered(report))


def _recovered(report: RecoveryReport) -> Recovered:
    return Recovered(
        state=report.state,
        old_id=report.old_id,
        new_id=report.new_id,
        version=report.version,
        refs=report.refs,
        lost_voters=list(report.lost_voters),
        refs_in_doubt=list(report.refs_in_doubt),
        missing_files=report.missing_files,
        old_state=report.old_state,
        reference=report.reference,
        kept_in=report.kept_in,
        old_copies=list(report.old_copies),
        unusable_copies=list(report.unusable_copies),
    )
