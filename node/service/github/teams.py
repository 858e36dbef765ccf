"""Groups as GitHub's teams."""

from node.config import Config
from node.protocol.model.ids import number_of
from node.records.access.teams import Team
from node.service.github.values import Json


def as_reviewer(config: Config, team: Team) -> Json:
    """Has only what anybody may know who sees that the team is asked for a review."""
    url = f"{config.client_url}/api/v3/orgs/{team.organization}/teams/{team.slug}"
    return summary_of(team) | {
        "description": None,
        "permission": "pull",
        "url": url,
        "html_url": f"{config.client_url}/{team.group}",
        "members_url": f"{url}/members{{/member}}",
        "repositories_url": f"{url}/repos",
    }


def summary_of(team: Team) -> Json:
    stored = team.record.team
    return {
        "id": number_of(team.group),
        "node_id": f"T_{number_of(team.group)}",
        "type": "organization",
        "name": stored.name if stored else team.group,
        "slug": team.slug,
        "parent": None,
    }
