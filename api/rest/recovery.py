"""``POST /-/recover``: an operator recovers a repository from the copy on the node that takes the request."""

from dataclasses import asdict
from typing import Literal

import msgspec
from fastapi import APIRouter, Depends, Request, Response
from pydantic import BaseModel, Field

from api.problems import problem
from api.rest.answers import answer
from api.rest.bodies import check_media_type, decode_json, read_body
from api.rest.openapi import BODY_PROBLEMS, COMMON_PROBLEMS, body_of, documented
from api.rest.parameters import only
from api.rest.schemas.common import example
from node.config import Config
from node.ports.recovery import RecoveryRefused
from node.ports.service import Service
from node.protocol.names import RepositoryName

BODY_BYTES_MAX = 1024


class Recover(msgspec.Struct, forbid_unknown_fields=True):
    """Without accept_loss, nothing is changed."""

    repo_id: str
    accept_loss: bool = False


class Recovered(BaseModel):
    """What a recovery keeps and gives up."""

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
        }
    )
    state: Literal["planned", "copying", "done"]
    old_id: str
    new_id: str | None = Field(description="Null if nothing is left. The name is then only released.")
    version: int = Field(description="Of this node's copy. Later changes are lost.")
    refs: int
    lost_voters: list[str]
    refs_in_doubt: list[str] = Field(description="Up to 20 refs of a push that is left out, but may have been acknowledged.")
    missing_files: int = Field(description="Large files that this node lacks.")


class RecoveryRoutes:
    """The route; ``router`` is what the application includes."""

    def __init__(self, service: Service, config: Config) -> None:
        self._service = service
        self._config = config
        self.router = APIRouter(tags=["nodes"], dependencies=[Depends(only())])
        problems = (*COMMON_PROBLEMS, *BODY_PROBLEMS, "bad-name", "repository-absent", "recovery-refused", "read-unavailable")
        self.router.add_api_route(
            "/-/recover",
            self.recover,
            methods=["POST"],
            operation_id="recoverRepository",
            openapi_extra=body_of(msgspec.json.schema(Recover)["$defs"]["Recover"] | {"example": {"repo_id": "alice/project"}}),
            responses=documented({200: Recovered}, problems),
        )

    async def recover(self, request: Request) -> Response:
        """Continue a repository from this node's copy, after a majority of its voters is lost for good. Repeat the request
        while the state is copying."""
        check_media_type(request)
        body = decode_json(await read_body(request, bytes_max=BODY_BYTES_MAX, timeout_s=self._config.body_timeout_s), Recover)
        name = RepositoryName.parse(body.repo_id)
        try:
            report = await self._service.recovery.recover(request.state.who.name, name, accept_loss=body.accept_loss)
        except RecoveryRefused as error:
            raise problem("recovery-refused", str(error)) from error
        return answer(Recovered(**asdict(report)))
