"""``POST /-/recover``: an operator recovers a repository from the copy on the node that receives the request.

``GET /-/stranded`` lists the repositories that need recovery, and ``GET /-/stored/{id}`` shows one repository in any state.
The two GET routes exist for the command line, and are not part of the public API.
"""

from dataclasses import asdict
from typing import Literal

import msgspec
from fastapi import Depends, Request, Response
from pydantic import BaseModel, Field

from api.problems import problem
from api.rest.answers import answer
from api.rest.bodies import read_json
from api.rest.openapi import BODY_PROBLEMS, COMMON_PROBLEMS, documented
from api.rest.parameters import Name, only
from api.rest.router import RestRouter
from api.rest.schemas.common import example
from node.catalog.repositories import State
from node.config import Config
from node.facade import Service
from node.protocol.model.ids import NodeId
from node.protocol.model.names import RepositoryName
from node.recovery.reports import RecoveryRefused

BODY_BYTES_MAX = 1024


class Recover(msgspec.Struct, forbid_unknown_fields=True):
    """Without `accept_loss`, the request is a dry run. With `by_id`, `repo_id` is the ID of a repository in any state."""

    repo_id: str
    accept_loss: bool = False
    by_id: bool = False


class Recovered(BaseModel):
    """The data that a recovery keeps, and the data that is lost."""

    model_config = example(
        {
            "state": "planned",
            "old_id": "alice/project",
            "new_id": "alice/project-5f1c09ab77e2",
            "version": 42,
            "refs": 3,
            "lost_voters": ["node-1", "node-2"],
            "refs_in_doubt": [],
            "missing_files": 0,
            "old_state": "live",
            "reference": "alice/project",
            "kept_in": "alice/project",
            "old_copies": ["node-3"],
            "unusable_copies": [],
        }
    )
    state: Literal["planned", "copying", "done"]
    old_id: str
    new_id: str | None = Field(description="Null if no repository continues under a new ID.")
    version: int = Field(description="The version of this node's copy. Later changes are lost.")
    refs: int
    lost_voters: list[str]
    refs_in_doubt: list[str] = Field(description="Up to 20 refs of a push that is left out, but may have been acknowledged.")
    missing_files: int = Field(description="Large files that this node lacks.")
    old_state: State = Field(description="The state of the old ID before this request. If abandoned, nothing was left to do.")
    reference: str = Field(description="The name that messages use for the repository.")
    kept_in: str = Field(description="The name of the repository that has the kept refs. Empty if nothing is kept.")
    old_copies: list[str] = Field(description="The reachable nodes that keep the files of the old ID on disk.")
    unusable_copies: list[str] = Field(description="The nodes with a newer copy that is set aside.")


class RecoveryRoutes:
    def __init__(self, service: Service, config: Config) -> None:
        self._service = service
        self._config = config
        self.router = RestRouter(tags=["nodes"])
        problems = (*COMMON_PROBLEMS, *BODY_PROBLEMS, "bad-name", "repository-absent", "recovery-refused", "read-unavailable")
        self.router.add(
            "POST",
            "/-/recover",
            self.recover,
            "recoverRepository",
            documented({200: Recovered}, problems),
            body=msgspec.json.schema(Recover)["$defs"]["Recover"] | {"example": {"repo_id": "alice/project"}},
        )
        for path, endpoint, parameters in (
            ("/-/stranded", self.stranded, ("after", "voter")),
            ("/-/stored/{owner}/{repo}", self.stored, ()),
        ):
            self.router.add_api_route(path, endpoint, dependencies=[Depends(only(*parameters))], include_in_schema=False)

    async def stranded(self, after: str = "", voter: str = "") -> Response:
        """Returns a page of the repositories that have lost their majority, or that have ``voter`` as one of their voters."""
        return _json(await self._service.recovery.stranded(after, voter=NodeId(voter) or None))

    async def stored(self, name: Name) -> Response:
        """The voters and copies of the repository with this ID."""
        return _json(await self._service.recovery.stored(name.key))

    async def recover(self, request: Request) -> Response:
        """Recover a repository from this node's copy, after a majority of its voters is permanently lost. Repeat the request
        while the response's state is `copying`."""
        body = await read_json(request, Recover, self._config, BODY_BYTES_MAX)
        name = RepositoryName.parse(body.repo_id)
        try:
            report = await self._service.recovery.recover(
                request.state.who.name, name, accept_loss=body.accept_loss, by_id=body.by_id
            )
        except RecoveryRefused as error:
            raise problem("recovery-refused", str(error)) from error
        return answer(Recovered(**asdict(report)))


def _json(value: object) -> Response:
    return Response(msgspec.json.encode(value), headers={"Cache-Control": "no-store"}, media_type="application/json")
