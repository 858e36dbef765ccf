"""Routes that let a client test the server's address and its own token.
Also defines the error for unsupported features."""

import re

from starlette.responses import Response

from api.github.request import PREFIX, ApiRequest
from api.problems import Problem, problem

EXCLUDED = "Issues, labels, milestones, assignees and OAuth applications are not part of gitquorum."
NOT_OFFERED = "gitquorum offers only a part of GitHub's API, and not this endpoint."
OAUTH_PATHS = frozenset(
    ("/login/device/code", "/login/oauth/authorize", "/login/oauth/access_token")
)
ENTERPRISE_VERSION = "3.17.0"
"""gh chooses its queries by this version of GitHub Enterprise Server. This one has no classic
projects, and still has the simple syntax of searches."""
UNLIMITED = 1_000_000
"""The hourly quota that is reported if no rate limit applies."""

_EXCLUDED_PATH = re.compile(
    rf"/login/.*|{PREFIX}/("
    r"repos/[^/]+/[^/]+/(issues|labels|milestones|assignees)"
    r"|((user|search|orgs/[^/]+)/)?issues|search/labels"
    r"|applications|authorizations|apps?|(user/)?installations?"
    r")(/.*)?"
)
_LINKS = {
    "current_user": "/user",
    "current_user_authorizations_html": "/applications{/client_id}",
    "current_user_repositories": "/user/repos{?type,page,per_page,sort}",
    "organization": "/orgs/{org}",
    "organization_repositories": "/orgs/{org}/repos{?type,page,per_page,sort}",
    "organization_teams": "/orgs/{org}/teams",
    "repository": "/repos/{owner}/{repo}",
    "user": "/users/{user}",
    "user_organizations": "/user/orgs",
    "user_repositories": "/users/{user}/repos{?type,page,per_page,sort}",
    "following": "/user/following{/target}",
    "gists": "/gists{/gist_id}",
    "starred": "/user/starred{/owner}{/repo}",
    **{f"{name}_gists": f"/gists/{name}" for name in ("public", "starred")},
    **{
        name: f"/{name}"
        for name in ("emojis", "events", "feeds", "issues", "notifications", "rate_limit")
    },
    **{name: f"/user/{name}" for name in ("emails", "followers", "keys")},
    **{
        f"{name}_search": f"/search/{name}s?q={{query}}"
        for name in ("commit", "issue", "label", "user")
    },
    **{
        f"{name}_search": f"/search/{path}?q={{query}}"
        for name, path in (("code", "code"), ("repository", "repositories"))
    },
}


async def links(req: ApiRequest) -> Response:
    """Serves the API root, with every link that statically typed clients require."""
    await req.identify()
    return req.answer(
        {f"{name}_url": f"{req.site_url}{PREFIX}{path}" for name, path in _LINKS.items()}
    )


async def meta(req: ApiRequest) -> Response:
    await req.identify()
    return req.answer(
        {
            "installed_version": ENTERPRISE_VERSION,
            "verifiable_password_authentication": False,
            "ssh_keys": list(req.service.status.state().host_keys),
        }
    )


async def rate_limit(req: ApiRequest) -> Response:
    """Reports the caller's hourly quota.
    The quota always appears unused, because the real limit applies per second."""
    await req.identify()
    per_s = 0 if req.service.access.open or req.by.operator else req.config.client_requests_per_s
    limit = min(per_s * 3600, 2**31 - 1) or UNLIMITED
    rate = {
        "limit": limit,
        "remaining": limit,
        "used": 0,
        "reset": int(req.service.access.now.timestamp()) + 3600,
    }
    return req.answer(
        {
            "resources": dict.fromkeys(("core", "search", "graphql", "integration_manifest"), rate),
            "rate": rate,
        }
    )


def not_offered(path: str) -> Problem:
    """Returns the error for a path that has no route."""
    return problem(
        "no-such-path", f"Not Found: {EXCLUDED if _EXCLUDED_PATH.fullmatch(path) else NOT_OFFERED}"
    )
