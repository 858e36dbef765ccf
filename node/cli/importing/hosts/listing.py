"""Lists the repositories of a user, an organization or a group on GitHub, Gitea (or Forgejo) and
GitLab.

A URL does not show which product runs there, or which part of its path is a prefix. Each possible
API is therefore tried until one of them lists repositories. Clone URLs are built from the user's
URL, because a server may advertise any other host.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from urllib.parse import quote, unquote, urlsplit

from node.cli.client.connection.urls import node_url
from node.cli.client.errors import CommandError, Exit
from node.cli.client.progress import Reporter
from node.cli.importing.hosts.api import TOKEN_VARIABLE, SourceApi
from node.cli.importing.hosts.hosted import HostedRepository

GITHUB = "GitHub"
GITEA = "Gitea"
GITLAB = "GitLab"
SEGMENTS_MAX = 24
"""GitLab allows 20 levels of subgroups."""


@dataclass(frozen=True, slots=True)
class Host:
    """One possible interpretation of the user's URL. It consists of an API and an owner's name."""

    product: str
    web: str
    api: str
    owner: str
    """The owner's name. For a GitLab subgroup, it contains slashes."""

    @property
    def lists(self) -> tuple[str, str]:
        """The URLs that list an organization's and a user's repositories.
        Oldest come first, so that pages stay stable."""
        owner = quote(self.owner, safe="")
        if self.product == GITLAB:
            query = "per_page=100&order_by=id&sort=asc"
            scope = "include_subgroups=true&with_shared=false"
            group = f"{self.api}/groups/{owner}/projects?{query}&{scope}"
            return group, f"{self.api}/users/{owner}/projects?{query}"
        query = "limit=50" if self.product == GITEA else "per_page=100&sort=created&direction=asc"
        return f"{self.api}/orgs/{owner}/repos?{query}", f"{self.api}/users/{owner}/repos?{query}"

    @property
    def git_user(self) -> str:
        """The user name that goes with a token in git's requests."""
        return "x-access-token" if self.product == GITHUB else "oauth2"

    def clone_url(self, path: str) -> str:
        return f"{self.web}/{quote(path)}.git"

    def api_url(self, path: str) -> str:
        return (
            f"{self.api}/projects/{quote(path, safe='')}"
            if self.product == GITLAB
            else f"{self.api}/repos/{quote(path)}"
        )


def hosts_for(source: str) -> list[Host]:
    """Returns the APIs that may serve this owner's URL. Errors do not quote ``source``, which may
    contain a token."""
    usage = CommandError(
        "--all takes the web address of an owner, such as https://github.com/acme", Exit.USAGE
    )
    try:
        parts = urlsplit(node_url(source))
    except CommandError:
        raise usage from None
    if "@" in source:
        raise CommandError(
            f"{usage}, without a user name; put the token into {TOKEN_VARIABLE}", Exit.USAGE
        )
    origin = f"{parts.scheme}://{parts.netloc}"
    path = [each for each in parts.path.split("/") if each]
    if not 0 < len(path) <= SEGMENTS_MAX or source.startswith(("/", ".")):
        raise usage
    domain = parts.netloc.removeprefix("www.")
    if domain == "github.com" or domain.endswith(".ghe.com"):
        if len(path) > 1 and path[0] != "orgs":
            raise usage
        return [
            Host(GITHUB, f"https://{domain}", f"https://api.{domain}", unquote(path[len(path) > 1]))
        ]
    hosts = []
    for length in range(len(path)):
        web = "/".join([origin, *path[:length]])
        owner = unquote("/".join(path[length:]))
        if "/" not in owner:
            hosts += [
                Host(GITEA, web, f"{web}/api/v1", owner),
                Host(GITHUB, web, f"{web}/api/v3", owner),
            ]
        hosts.append(Host(GITLAB, web, f"{web}/api/v4", owner.removeprefix("groups/")))
    return hosts


def find(
    api: SourceApi, hosts: list[Host], reporter: Reporter
) -> tuple[Host, list[HostedRepository]]:
    """Returns the first host on which the owner exists, and all of the owner's repositories that
    are visible to the token."""
    failures = []
    for host in hosts:
        organization, user = host.lists
        # Try the user endpoint only after a 404. For an organization, GitHub's user endpoint lists
        # only public repositories.
        first = api.get(organization)
        is_user = first.status == 404
        if is_user:
            first = api.get(user)
        if first.status != 200 or not first.body.lstrip().startswith(b"["):
            failures.append(first)
            continue
        found = list(api.items(first, HostedRepository, "repositories"))
        if is_user and host.product == GITHUB and api.token:
            found += _private_on_github(api, host, reporter)
        own = {
            each.path: each
            for each in found
            if each.path.lower().startswith(f"{host.owner.lower()}/")
        }
        return host, [own[path] for path in sorted(own)]
    refusal = next((each for each in failures if each.status in (401, 403)), None)
    if refusal:
        advice = (
            f"check the token in {TOKEN_VARIABLE}"
            if api.token
            else f"put a token into {TOKEN_VARIABLE}"
        )
        raise CommandError(f"{refusal.url.partition('?')[0]} returned {refusal.reason}; {advice}")
    problem = (
        f"no GitHub, Gitea or GitLab at {hosts[0].web} lists the owner {hosts[0].owner}: "
        f"{failures[0].reason}"
    )
    raise CommandError(
        f"{problem}; check the URL. A private owner requires a token in {TOKEN_VARIABLE}",
        Exit.NOT_FOUND,
    )


def _private_on_github(
    api: SourceApi, host: Host, reporter: Reporter
) -> Iterator[HostedRepository]:
    """Lists a GitHub user's private repositories.
    GitHub shows them only in the list for the authenticated user."""
    query = (
        "per_page=100&sort=created&direction=asc&visibility=private&affiliation=owner,collaborator"
    )
    first = api.get(f"{host.api}/user/repos?{query}")
    if first.status == 403:  # an app's token belongs to no account
        reporter.warning(
            "only public repositories are imported, "
            f"because the list of private ones answers {first.reason}"
        )
    else:
        yield from api.items(first, HostedRepository, "repositories")
