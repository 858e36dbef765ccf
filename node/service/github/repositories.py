"""Repositories and their owners. Strictly typed clients require every field, so there are also
fields for features that gitquorum lacks. In those, counts are zero and URLs report that the feature
is unavailable."""

import re

from node.config import Config
from node.protocol.model.ids import RefName, number_of
from node.records.access.state import AccessState
from node.service.github.values import Json, timestamp


def _links(templates: str) -> dict[str, str]:
    return {f"{re.split('[/{]', template)[0]}_url": template for template in templates.split()}


_REPOSITORY_LINKS = {
    **_links(
        "assignees{/user} branches{/branch} collaborators{/collaborator} comments{/number} "
        "commits{/sha} compare/{base}...{head} contents/{+path} contributors deployments "
        "downloads events forks hooks issues{/number} keys{/key_id} labels{/name} languages "
        "merges milestones{/number} notifications{?since,all,participating} pulls{/number} "
        "releases{/id} stargazers statuses/{sha} subscribers subscription tags teams"
    ),
    **{
        f"{name}_url": f"git/{name.removeprefix('git_')}{{/sha}}"
        for name in ("blobs", "trees", "git_commits", "git_refs", "git_tags")
    },
    "archive_url": "{archive_format}{/ref}",
    "issue_comment_url": "issues/comments{/number}",
    "issue_events_url": "issues/events{/number}",
}
"""The URI templates (RFC 6570) below a repository's URL, by field."""
_USER_LINKS = {
    **_links(
        "events{/privacy} followers following{/other_user} gists{/gist_id} received_events repos "
        "starred{/owner}{/repo}"
    ),
    "organizations_url": "orgs",
    "subscriptions_url": "subscriptions",
}
_COUNTS = (
    "forks forks_count open_issues open_issues_count size stargazers_count watchers watchers_count"
)
_FEATURES = "fork has_discussions has_downloads has_issues has_pages has_projects has_wiki"


def repository(
    config: Config, key: str, name: str, head: RefName, access: AccessState, pushed_at_s: int
) -> Json:
    url = f"{config.client_url}/{name}"
    api = f"{config.client_url}/api/v3/repos/{name}"
    login, _, short = name.partition("/")
    settings = access.repository(key)
    return {
        "id": number_of(key),
        "node_id": f"R_{number_of(key)}",
        "name": short,
        "full_name": name,
        "owner": owner(config, login, access),
        "private": not settings.public,
        "visibility": settings.visibility,
        "archived": settings.archived,
        "description": settings.about or None,
        "ssh_url": f"{config.ssh_url or config.client_url}/{name}.git",
        "created_at": 0,
        "updated_at": timestamp(pushed_at_s),
        "pushed_at": pushed_at_s,
        "topics": list(settings.topics),
        **dict.fromkeys(("default_branch", "master_branch"), head.removeprefix("refs/heads/")),
        **dict.fromkeys(("url", "html_url", "svn_url"), url),
        **dict.fromkeys(("clone_url", "git_url"), f"{url}.git"),
        **dict.fromkeys(("homepage", "language", "license", "mirror_url")),
        **dict.fromkeys(_COUNTS.split(), 0),
        **dict.fromkeys(_FEATURES.split(), False),
        **{field: f"{api}/{template}" for field, template in _REPOSITORY_LINKS.items()},
    }


def user(config: Config, login: str) -> Json:
    """Describes a user.
    For a repository token, such as ``acme/web/ci``, the URLs point to the repository's owner."""
    owner = login.partition("/")[0]
    api = f"{config.client_url}/api/v3/users/{owner}"
    return {
        "login": login,
        "name": login,
        "id": number_of(login),
        "node_id": f"U_{number_of(login)}",
        "type": "User",
        "site_admin": False,
        "gravatar_id": "",
        "url": api,
        "html_url": f"{config.client_url}/{owner}",
        "avatar_url": f"{config.client_url}/favicon.ico",
        **{field: f"{api}/{template}" for field, template in _USER_LINKS.items()},
    }


def organization(config: Config, login: str) -> Json:
    """Describes an organization.
    ``node_id`` encodes the name, because there may be no stored record of the organization."""
    return user(config, login) | {"type": "Organization", "node_id": f"O_{login.lower()}"}


def owner(config: Config, login: str, access: AccessState) -> Json:
    """Describes an owner. Without an account it is an organization: gh uses the caller's account if
    the owner is a user."""
    return user(config, login) if access.user(login.lower()) else organization(config, login)
