"""``GET /repos/{owner}/{repo}/voters``: which nodes store a repository.
Any node can answer without forwarding."""

from fastapi import Response

from api.authorization import READ, Served
from api.rest.answers import answer
from api.rest.openapi import READ_PROBLEMS, documented
from api.rest.parameters import Name
from api.rest.router import ServiceRoutes, route
from node.common.answers.repositories import Voters


class VoterRoutes(ServiceRoutes):
    tag = "repositories"

    @route("GET", "/repos/{owner}/{repo}/voters", READ, Served.WITHOUT_COPY)
    @documented("showVoters", {200: Voters}, READ_PROBLEMS)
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
