"""Defines which requests an outpost may serve.
``node/cluster/peers/outpost_view.py`` decides whether an outpost is actually used."""

from starlette.types import Scope

from api.freshness import CONSISTENCY_HEADER, MIN_VERSION_HEADER
from node.protocol.model.names import RepositoryName
from node.records.access.rules import Credential, Right
from node.records.catalog.repositories import Resolved
from node.service.access.authorizer import Access

_GITHUB = "/api/v3/repos/{owner}/{repo}/"
_SETTINGS = (
    "keys",
    "hooks",
    "collaborators",
    "invitations",
    "teams",
    "topics",
    "vulnerability",
    "branches/{ref}/protection",
)
_METADATA = ("statuses", "releases", "commits/{rev}/status", "pulls", "issues")
_CONSISTENCY = CONSISTENCY_HEADER.lower().encode()
_MIN_VERSION = MIN_VERSION_HEADER.lower().encode()


def suits_outpost(pattern: str, path: str) -> bool:
    """Whether an outpost may serve this request to GitHub's API, which matches the route
    ``pattern``. Outposts serve only refs and contents."""
    # The list of a commit's pull requests has no route of its own.
    if pattern == f"{_GITHUB}commits/{{rev}}" and path.endswith("/pulls"):
        return False
    if pattern.removeprefix(_GITHUB).startswith(_SETTINGS + _METADATA):
        return False
    return pattern.startswith(_GITHUB) and pattern != f"{_GITHUB}forks"


def nearest(access: Access, name: RepositoryName, scope: Scope) -> RepositoryName:
    """Chooses the home repository or a nearby outpost.
    Linearizable, bounded and minimum-version reads never use an outpost."""
    if not (isinstance(name, Resolved) and name.has_outposts):
        return name
    for header, value in scope["headers"]:
        if header == _MIN_VERSION or (header == _CONSISTENCY and value.strip().lower() != b"local"):
            return name
    return access.nearest(name)


def nearest_for(
    access: Access, name: RepositoryName, scope: Scope, by: Credential, right: Right
) -> RepositoryName:
    """Like ``nearest``, for a request that needs this right. A client that may only propose sends
    its objects home, because an outpost has no pull requests."""
    has_outposts = isinstance(name, Resolved) and name.has_outposts
    if has_outposts and right is Right.PROPOSE and not access.allows(by, Right.WRITE, name.key):
        return name
    return nearest(access, name, scope)


def region_of(name: RepositoryName) -> str:
    """Returns the region of the outpost that serves a request, or an empty string if the home
    repository serves it."""
    return name.outpost.region if isinstance(name, Resolved) and name.outpost else ""
