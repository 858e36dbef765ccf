"""Tests the authorization of every route of ``/api/v3`` for every kind of client."""

import re

from api.github.app import ROUTES
from tests.support.asgi import ask
from tests.support.authorization import (
    ADMINS,
    ANYBODY,
    COLUMNS,
    EVERYBODY,
    OK,
    READERS,
    ROOTS,
    WRITERS,
    app_of,
    three_repositories,
)

RULE = "~/branches/{ref}/protection"
TEAMS = ("/orgs/{org}/teams/{team}", "/organizations/{org_id}/team/{team_id}")
PULL = "~/pulls/{number}"
COMMENTS = "~/pulls/comments/{comment} ~/issues/comments/{comment}"
ROWS = (
    (READERS, "GET", f"{PULL} {PULL}/commits {PULL}/files {PULL}/merge {PULL}/comments {COMMENTS}"),
    (READERS, "GET", f"{PULL}/reviews {PULL}/reviews/{{review}} {PULL}/requested_reviewers"),
    (READERS, "GET", f"{PULL}/reviews/{{review}}/comments ~/pulls/search ~/pulls/checks"),
    (READERS, "GET", "~/codeowners/errors ~/pulls/queue ~/pulls/templates"),
    (READERS, "GET", "~/issues/{number} ~/issues/{number}/comments ~/issues/{number}/labels"),
    (READERS, "POST", f"{PULL}/reviews {PULL}/comments {PULL}/comments/{{comment}}/replies"),
    (READERS, "POST", "~/issues/{number}/comments"),
    (READERS, "PUT", f"{PULL}/reviews/{{review}} {PULL}/reviews/{{review}}/dismissals"),
    *((READERS, method, COMMENTS) for method in ("PATCH", "DELETE")),
    *((READERS, method, f"{PULL}/requested_reviewers") for method in ("POST", "DELETE")),
    (READERS, "PATCH", PULL),
    (READERS, "PUT", f"{PULL}/update-branch"),
    (WRITERS, "POST", "~/pulls"),
    (WRITERS, "POST", "~/issues/{number}/labels ~/issues/{number}/assignees"),
    (WRITERS, "PUT", "~/issues/{number}/labels"),
    (WRITERS, "PUT", f"{PULL}/merge {PULL}/auto_merge"),
    (WRITERS, "PUT", f"{PULL}/release"),
    (WRITERS, "DELETE", f"{PULL}/auto_merge"),
    (ADMINS, "PUT", "~/pulls/last_number"),
    (ADMINS, "GET", "~/pulls/imported"),
    (ADMINS, "POST", "~/pulls/imported"),
    (ADMINS, "DELETE", PULL),
    (EVERYBODY, "GET", "/ /meta /rate_limit /repositories/{id}"),
    (ANYBODY, "POST", "/graphql"),
    (ANYBODY, "GET", "/user /user/repos /user/orgs /search/code"),
    (ANYBODY, "POST", "/user/repos /orgs/{owner}/repos"),
    (ANYBODY, "PATCH", "/orgs/{owner}"),
    (ROOTS, "PATCH", "/admin/users/{owner} /admin/organizations/{owner}"),
    (
        EVERYBODY,
        "GET",
        "/users/{owner} /users/{owner}/orgs /users/{owner}/repos /orgs/{owner} /orgs/{owner}/repos",
    ),
    (
        READERS,
        "GET",
        (
            "~ ~/contents ~/contents/{path} ~/readme ~/readme/{path} ~/branches "
            "~/branches/{ref} ~/tags ~/pulls"
        ),
    ),
    (READERS, "GET", "~/commits ~/commits/{rev} ~/commits/{rev}/check-runs ~/compare/{rev}"),
    (READERS, "GET", "~/git/blobs/{rev} ~/git/trees/{rev} ~/git/commits/{rev} ~/git/tags/{rev}"),
    (
        READERS,
        "GET",
        "~/git/ref/{ref} ~/git/refs ~/git/refs/{ref} ~/git/matching-refs ~/git/matching-refs/{ref}",
    ),
    (READERS, "GET", "~/tarball ~/tarball/{rev} ~/zipball ~/zipball/{rev} ~/archive/{form}/{rev}"),
    (READERS, "POST", "~/forks"),
    (
        READERS,
        "GET",
        (
            "~/statuses/{rev} ~/commits/{rev}/statuses ~/commits/{rev}/status ~/releases "
            "~/releases/{release}"
        ),
    ),
    (READERS, "GET", "~/releases/tags/{tag} ~/releases/{release}/assets ~/releases/assets/{asset}"),
    (WRITERS, "POST", "~/statuses/{rev} ~/releases ~/releases/{release}/assets"),
    (WRITERS, "PATCH", "~/releases/{release}"),
    (WRITERS, "DELETE", "~/releases/{release} ~/releases/assets/{asset}"),
    (WRITERS, "POST", "~/merges ~/git/blobs ~/git/trees ~/git/commits ~/git/tags ~/git/refs"),
    (WRITERS, "PUT", "~/contents/{path}"),
    (WRITERS, "PATCH", "~/git/refs/{ref}"),
    (WRITERS, "DELETE", "~/contents/{path} ~/git/refs/{ref}"),
    (ADMINS, "DELETE", "~"),
    (READERS, "GET", f"~/topics {RULE}"),
    (
        ADMINS,
        "GET",
        (
            "~/keys ~/keys/{key} ~/hooks ~/hooks/{hook} ~/invitations ~/teams "
            f"{RULE}/required_signatures"
        ),
    ),
    (ADMINS, "GET", f"{RULE}/enforce_admins {RULE}/restrictions {RULE}/restrictions/{{kind}}"),
    (
        ADMINS,
        "GET",
        "~/collaborators ~/collaborators/{account} ~/collaborators/{account}/permission",
    ),
    (ADMINS, "POST", f"~/keys ~/hooks ~/hooks/{{hook}}/pings {RULE}/required_signatures"),
    (ADMINS, "PUT", f"~/topics ~/vulnerability-alerts ~/collaborators/{{account}} {RULE}"),
    (ADMINS, "GET", "~/autolinks ~/autolinks/{autolink}"),
    (ADMINS, "POST", "~/autolinks"),
    (ADMINS, "DELETE", "~/autolinks/{autolink}"),
    (ADMINS, "PATCH", "~ ~/hooks/{hook}"),
    *((ADMINS, method, f"{RULE}/required_status_checks") for method in ("GET", "PATCH", "DELETE")),
    *(
        (ADMINS, method, f"{RULE}/required_status_checks/contexts")
        for method in ("GET", "POST", "PUT", "DELETE")
    ),
    (
        ADMINS,
        "DELETE",
        (
            "~/vulnerability-alerts ~/keys/{key} ~/hooks/{hook} "
            f"~/collaborators/{{account}} {RULE}"
        ),
    ),
    (ADMINS, "DELETE", f"{RULE}/required_signatures"),
    *(
        (ADMINS, method, f"{RULE}/required_pull_request_reviews")
        for method in ("GET", "PATCH", "DELETE")
    ),
    *((ANYBODY, method, "/orgs/{org}/teams") for method in ("GET", "POST")),
    *((ANYBODY, method, team) for team in TEAMS for method in ("GET", "PATCH", "DELETE")),
    *((ANYBODY, "GET", f"{team}/members {team}/repos") for team in TEAMS),
    *(
        (ANYBODY, method, f"{team}/memberships/{{account}}")
        for team in TEAMS
        for method in ("GET", "PUT", "DELETE")
    ),
    *((ADMINS, method, f"{team}~") for team in TEAMS for method in ("GET", "PUT", "DELETE")),
)
TABLE = {
    (method, "/api/v3" + path.replace("~", "/repos/{owner}/{repo}")): row
    for row, method, paths in ROWS
    for path in paths.split()
}


async def test_every_route_admits_exactly_the_authorized_clients(tmp_path):
    assert TABLE.keys() == {(route.method, route.path) for route in ROUTES}
    app = app_of(await three_repositories(), tmp_path)
    for (method, path), row in TABLE.items():
        numbered = re.sub(r"\{(number|review|comment)\}", "1", path)
        target = re.sub(r"\{\w+\}", "web", numbered.replace("{owner}", "acme"))
        for who, secret in COLUMNS.items():
            answer = await ask(
                app, method, target, headers={"Authorization": f"token {secret}"} if secret else {}
            )
            # Admitted requests fail, as the test app has no workers.
            admitted = b"does not serve the contents" in answer.body
            assert (OK if admitted else answer.status) == row[who], (method, path, who)
