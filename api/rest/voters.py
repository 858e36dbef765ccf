"""``GET /repos/{owner}/{repo}/voters``: which nodes store a repository. Any node can answer without forwarding."""

from fastapi import Response
from pydantic import BaseModel, Field

from api.rest.answers import answer
from api.rest.openapi import READ_PROBLEMS, documented
from api.rest.parameters import Name
from api.rest.router import RestRouter
from api.rest.schemas.common import example
from api.rest.tagged import TaggedRoute
from node.facade import Service


class Voters(BaseModel):
    """Where a repository is stored."""

    model_config = example(
        {
            "repo_id": "alice/project",
            "id": "alice/project",
            "voters": ["node-1", "node-2", "node-3"],
            "target": ["node-1", "node-3", "node-4"],
            "read_replicas": [],
            "unreachable": [],
            "handovers": 0,
            "version": 42,
        }
    )
    repo_id: str = Field(description="Its present name.")
    id: str = Field(description="Its permanent ID, as in logs and certificates.")
    voters: list[str]
    target: list[str] = Field(description="The voters that placement wants. They differ while the repository is moving.")
    read_replicas: list[str] = Field(description="The nodes of other regions that should keep a copy without a vote.")
    unreachable: list[str] = Field(description="The voters that this node suspects to be down.")
    handovers: int = Field(description="How often its voters have changed.")
    version: int


class VoterRoutes:
    def __init__(self, service: Service) -> None:
        self._service = service
        self.router = RestRouter(tags=["repositories"], route_class=TaggedRoute)
        self.router.add(
            "GET",
            "/repos/{owner}/{repo}/voters",
            self.show,
            "showVoters",
            documented({200: Voters}, ("bad-name", "repository-absent", *READ_PROBLEMS)),
        )

    async def show(self, name: Name) -> Response:
        """List the repository's voters, and the target nodes of any move in progress."""
        location, target, read_replicas = await self._service.directory.where(name)
        voters = location.voters.nodes
        shown = Voters(
            repo_id=location.name,
            id=location.repository,
            voters=list(voters),
            target=list(target),
            read_replicas=list(read_replicas),
            unreachable=[
                peer.node for peer in self._service.status.state().peers if peer.node in voters and peer.state != "alive"
            ],
            handovers=location.voters.number,
            version=location.position.version,
        )
        return answer(shown)
