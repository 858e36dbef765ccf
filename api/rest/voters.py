"""``GET /repos/{owner}/{repo}/voters``: which nodes store a repository.
Any node can answer without forwarding."""

from fastapi import Response

from api.rest.answers import TaggedRoute, answer
from api.rest.openapi import READ_PROBLEMS, documented
from api.rest.parameters import Name
from api.rest.router import RestRouter
from node.common.answers.repositories import Voters
from node.service.facade import Service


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
                peer.node
                for peer in self._service.status.state().peers
                if peer.node in voters and peer.state != "alive"
            ],
            handovers=location.voters.number,
            version=location.position.version,
        )
        return answer(shown)
