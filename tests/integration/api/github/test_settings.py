"""Tests the settings in GitHub's API. Every successful response is validated against githubkit's
models."""

import asyncio
import json
from itertools import count
from urllib.parse import parse_qs

import msgspec
import pytest
from githubkit.webhooks import parse, verify
from starlette.routing import compile_path

from api.github.settings.routes import ROUTES
from node.common.crypto.hook_keys import new_hook_key
from node.records.access.hooks.hooks import Hook
from node.records.access.records import decode, encode
from node.records.access.rules import AccessRefused, Credential
from tests.support.fakes.hooks import KEY
from tests.support.github import WEB, Api, file, validate
from tests.support.in_process.runtime import A
from tests.support.in_process.site import site
from tests.support.values.access import group, user
from tests.support.values.ssh import public_line
from tests.support.waiting import until
from tests.unit.service.delivery.hook_cluster import TARGET, URL

pytestmark = pytest.mark.usefixtures("unpaced_queries")

REPOSITORY = f"/api/v3/repos/{WEB}"
TEAMS = "/api/v3/orgs/acme/teams"
RULE = "branches/main/protection"
MAIN = "refs/heads/main"
REVIEWS = "required_pull_request_reviews"
TERRAFORM = "application/vnd.github.stone-crop-preview+json"
FROM_TERRAFORM = {
    "name": "web",
    "description": "",
    "homepage": "",
    "auto_init": True,
    "archived": False,
    "license_template": "",
    "topics": ["shop"],
    "security_and_analysis": {"secret_scanning": {"status": "disabled"}},
    "has_issues": False,
    "allow_merge_commit": True,
    "merge_commit_title": "MERGE_MESSAGE",
}


class Client(Api):
    """An API client that validates responses.
    It removes each route that it calls from ``unused``."""

    def __init__(self, here, account, unused):
        super().__init__(here, token=f"{account}-all")
        self._unused = unused

    async def __call__(self, method, path, body=None, status=None, **headers):
        target = (path if path.startswith("/") else f"{REPOSITORY}/{path}").removeprefix("/api/v3")
        self._unused -= {
            each
            for each in self._unused
            if each[0] == method and each[2].match(target.partition("?")[0])
        }
        return await super().__call__(method, path, body, status, **headers)

    async def shows(self, model, method, path, body=None, status=200, **headers):
        shown = (await self(method, path, body, status, **headers)).json
        validate(model, shown)
        return shown

    async def refuses(self, method, path, body, words, status=422):
        assert words in (await self(method, path, body, status)).json["message"]


@pytest.mark.long
async def test_every_setting_can_be_changed_and_read_back(tmp_path, monkeypatch):
    monkeypatch.setattr("node.service.delivery.backlog.PAUSE_S", 0.0)
    monkeypatch.setattr("node.service.delivery.sender.ROUND_S", 0.02)
    unused = {(method, path, compile_path(path)[0]) for method, path, _, _ in ROUTES}
    async with site(tmp_path, hook_targets=(TARGET,)) as here:
        accounts = {
            name: user(name, admin=name == "root") for name in ("root", "ada", "bob", "eve")
        }
        await here.edit({**accounts, "acme": group(ada="admin"), "qa": group(bob="read")})
        first = await here.create(WEB, {"a": "1"})
        await here.commit(WEB, {"a": "2"}, branch="next", onto=first)
        root, ada, bob, eve = (Client(here, name, unused) for name in accounts)
        await check_refusals(here, ada)
        await check_repository(here, ada)
        await check_autolinks(ada)
        await check_keys(here, ada)
        await check_hooks(here, ada, root)
        await check_collaborators(ada, bob)
        await check_teams(here, root, ada, eve)
        await check_protection(here, ada, bob, eve)
        await check_reviews(here, ada, bob)
        await ada.shows(
            "OrganizationFull",
            "PATCH",
            "/api/v3/orgs/acme",
            {"members_can_create_repositories": True},
        )
        for path, login in (("users/bob", "rob"), ("organizations/qa", "testers")):
            await root("PATCH", f"/api/v3/admin/{path}", {"login": login}, 202)
        log = json.dumps((await root("GET", "/access/log?limit=256")).json)
        assert all(f'"{account}/all"' in log for account in ("ada", "root", "eve"))
    assert not [each[:2] for each in unused]


async def check_refusals(here, ada):
    """A refused request changes nothing, even if other fields of the request are valid."""
    await here.create("acme/taken")
    before = here.service.access.state.records
    hook = {"config": {"url": URL}}
    patches = [
        ({"has_wiki": True}, "set has_wiki to false"),
        ({"allow_update_branch": True}, "set allow_update_branch to false"),
        ({"homepage": "https://example.org"}, "omit homepage"),
        (
            {"security_and_analysis": {"secret_scanning": {"status": "enabled"}}},
            "omit security_and_analysis",
        ),
        ({"visibility": "secret"}, "secret"),
        ({"visibility": "public", "private": True}, "contradict"),
        ({"default_branch": "absent", "name": "shop"}, "does not exist"),
        ({"name": "taken", "default_branch": "next"}, "is in use"),
        ({"name": "a/b"}, ""),
    ]
    for case in [
        *(("PATCH", REPOSITORY, {"description": "new", **body}, words) for body, words in patches),
        ("PATCH", REPOSITORY, {"homepage": " " * 65_536}, "at most", 413),
        ("PUT", "topics", {"names": ["two words"]}, "topics"),
        ("PATCH", REPOSITORY, {"topics": ["shop"]}, "omit topics"),
        ("PUT", "vulnerability-alerts", None, "vulnerability alerts"),
        ("POST", "keys", {"key": "ssh-ed25519 AAAA"}, "damaged"),
        ("POST", "keys", {"key": public_line(), "title": "a\nb"}, "printable"),
        ("POST", "hooks", {"config": {}}, "config.url"),
        ("POST", "hooks", {"config": {"url": URL, "content_type": "xml"}}, "content_type"),
        ("POST", "hooks", {"config": {"url": "https://other.example.org/"}}, "hook_targets"),
        ("POST", "hooks", {"config": {"url": URL, "insecure_ssl": "1"}}, "insecure_ssl"),
        ("POST", "hooks", {"config": {"url": URL, "secret": "s" * 1025}}, "1024 bytes"),
        ("POST", "hooks", hook | {"events": ["push", "release"]}, "does not send 'release'"),
        ("POST", "hooks", hook | {"events": ["*"]}, "choose among push"),
        ("POST", "hooks", hook | {"events": ["issues"]}, "must include one of push"),
        ("POST", "hooks", hook | {"events": []}, "active"),
        ("PUT", "collaborators/bob", {"permission": "maintain"}, "pull, push or admin"),
        ("PUT", "collaborators/qa", None, "no such account", 404),
        ("GET", "collaborators?affiliation=some", None, "affiliation"),
        ("POST", TEAMS, {"name": "Web"}, "admin on the cluster", 403),
        (
            "PUT",
            RULE,
            {"required_pull_request_reviews": {"dismissal_restrictions": {"users": ["bob"]}}},
            "omit dismissal_restrictions",
        ),
        (
            "PUT",
            RULE,
            {"required_status_checks": {"checks": [{"context": "ci", "app_id": 7}]}},
            "omit app_id",
        ),
        ("PUT", RULE, {"required_status_checks": {"contexts": ["a\nb"]}}, "printable"),
        ("PUT", RULE, {"required_linear_history": True}, "required_linear_history"),
        ("PUT", RULE, {"allow_deletions": True}, "must be equal"),
        ("PUT", RULE, {"allow_deletions": True, "allow_force_pushes": True}, "the rule for HEAD"),
        ("PUT", RULE, {"restrictions": {"users": ["write"]}}, "Invalid users"),
        ("PUT", RULE, {"restrictions": {"teams": ["bob"]}}, "Invalid teams"),
        ("PUT", RULE, {"restrictions": {"apps": ["bot"]}}, "apps"),
        ("PUT", "branches/absent/protection", {}, "Branch not found", 404),
        ("POST", f"{RULE}/required_signatures", None, "required signatures"),
    ]:
        await ada.refuses(*case)
    await ada(
        "POST",
        "/api/v3/orgs/acme/repos",
        {"name": "new", "has_issues": True},
        422,
        accept=TERRAFORM,
    )
    for method, path, status in (("POST", "pages", 404), ("PUT", "vulnerability-alerts", 422)):
        assert (
            "terraform untaint"
            in (await ada(method, path, {}, status, accept=TERRAFORM)).json["message"]
        )
    assert here.service.access.state.records == before
    shown = await ada.get(REPOSITORY)
    assert shown["name"] == "web"
    assert shown["default_branch"] == "main"
    await ada("GET", "/api/v3/repos/acme/new", status=404)


async def check_repository(here, ada):
    shown = await ada.shows("FullRepository", "PATCH", REPOSITORY, FROM_TERRAFORM, accept=TERRAFORM)
    assert shown["has_issues"] is False
    assert shown["allow_merge_commit"] is True
    assert shown["merge_commit_title"] == "MERGE_MESSAGE"
    body = {
        "name": "Shop",
        "description": "The shop",
        "visibility": "public",
        "default_branch": "next",
        "archived": True,
    }
    assert body.items() <= (await ada.shows("FullRepository", "PATCH", REPOSITORY, body)).items()
    assert here.service.access.state.named("acme/shop").archived
    body = {
        "name": "web",
        "description": None,
        "private": True,
        "default_branch": "main",
        "archived": False,
    }
    assert body.items() <= (await ada("PATCH", "/api/v3/repos/acme/shop", body)).json.items()
    for given, names in ((["Shop", "go", "go"], ["go", "shop"]), ([], [])):
        assert (
            await ada.shows("Topic", "PUT", "topics", {"names": given})
            == await ada.get("topics")
            == {"names": names}
        )
        assert (await ada.get(REPOSITORY))["topics"] == names
    await ada("DELETE", "vulnerability-alerts", status=204)
    tag = (await ada("GET", REPOSITORY)).headers["etag"]
    await ada("GET", REPOSITORY, status=304, if_none_match=tag)
    await ada("GET", REPOSITORY, status=200, if_none_match=tag, accept=TERRAFORM)


async def check_autolinks(ada):
    wanted = {"key_prefix": "JIRA-", "url_template": "https://jira.example.org/JIRA-<num>"}
    made = await ada.shows("Autolink", "POST", "autolinks", wanted, 201)
    assert await ada.get("autolinks") == [made]
    assert await ada.get(f"autolinks/{made['id']}") == made
    await ada("DELETE", f"autolinks/{made['id']}", status=204)
    assert await ada.get("autolinks") == []


async def check_keys(here, ada):
    titles = ["ci", "ci", "flux-system-main-./clusters/production", ""]
    bodies = [
        {"title": title, "key": f"{public_line()} ada@laptop\n", "read_only": title == "ci"}
        for title in titles
    ]
    made = [await ada.shows("DeployKey", "POST", "keys", body, 201) for body in bodies]
    assert [each["title"] for each in made] == [*titles[:3], "ada-laptop"]
    stored = {name: key.may for name, key in here.service.access.state.named(WEB).keys.items()}
    assert stored == {
        "ci": "read",
        "ci-2": "read",
        "flux-system-main-.-clusters-production": "write",
        "ada-laptop": "write",
    }
    await ada.refuses("POST", "keys", bodies[0], "already")
    assert await ada.get(f"keys/{made[1]['id']}") == made[1]
    await ada("DELETE", f"keys/{made[0]['id']}", status=204)
    await ada("DELETE", f"keys/{made[0]['id']}", status=404)
    assert await ada.shows("DeployKey", "GET", "keys?per_page=2") == [made[3], made[1]]


async def check_hooks(here, ada, root):
    taken = here.cluster.receiver.taken
    sender = here.cluster[A].runtime.hooks

    async def event(secret, *, form=False):
        await until(lambda: taken, every_s=0.01)
        posted = taken.pop(0)
        assert all(
            verify(secret, posted.body, posted.headers[f"X-Hub-Signature{each}"])
            for each in ("", "-256")
        )
        assert ("Content-Type" in posted.headers) == form
        return parse(
            posted.headers["X-GitHub-Event"],
            parse_qs(posted.body.decode())["payload"][0] if form else posted.body,
        )

    def use(*keys):
        object.__setattr__(sender.delivery._edges, "keys", lambda: keys)

    body = {
        "name": "web",
        "events": ["push", "pull_request"],
        "config": {"url": URL, "secret": "first sécret", "insecure_ssl": 0},
    }
    made = await ada.shows("Hook", "POST", "hooks", body, 201)
    path = f"hooks/{made['id']}"
    assert made["config"] == {
        "url": URL,
        "secret": "********",
        "content_type": "form",
        "insecure_ssl": "0",
    }
    assert await ada.shows("Hook", "GET", "hooks") == [made] == [await root.get(path)]
    assert made["events"] == ["push", "pull_request"]
    edit = {"add_events": ["issues"], "remove_events": ["pull_request"]}
    edited = await ada.shows("Hook", "PATCH", path, edit)
    assert edited["events"] == ["push", "issues"]
    await ada.refuses("PATCH", path, {"add_events": ["status"]}, "does not send 'status'")
    await ada.refuses("POST", "hooks", body, "already exists")
    await ada("POST", f"{path}/pings", status=204)
    assert (await event("first sécret", form=True)).hook_id == made["id"]

    ((name, stored),) = here.service.access.state.hooks.items()
    for client, target in ((ada, "/access"), (ada, "/hooks"), (root, "/access/log?limit=256")):
        text = (await client("GET", target)).body.decode()
        assert name.removeprefix("hook:") in text
        assert stored.secret not in text
        assert "first s" not in text
    exported = (await root.get("/access"))["records"][name]

    # The events of an inactive hook are discarded, and a PATCH without a secret keeps the secret.
    await ada.shows("Hook", "PATCH", path, {"active": False, "config": {"content_type": "json"}})
    await here.commit(WEB, {"a": "3"})
    version = int((await ada("GET", REPOSITORY)).headers["x-gitquorum-version"])
    key = f"{name}@{stored.since}", WEB
    async with asyncio.timeout(30):
        while (await sender._cursors.of([key]))[key].taken < version:  # noqa: ASYNC110
            await asyncio.sleep(0.01)
    await ada("PATCH", path, made | {"config": {"secret": "********"}})
    tip = await here.commit(WEB, {"a": "4"})
    assert [each.id for each in (await event("first sécret")).commits] == [tip]

    # Restores a record from two key rotations ago, as a backup would. Its secret must still be
    # readable.
    use(new_hook_key([new_hook_key([KEY])]))
    await ada("DELETE", path, status=204)
    await here.edit({name: exported | {"active": False}})
    await ada("POST", f"{path}/pings", status=204)
    await event("first sécret", form=True)

    use(new_hook_key())
    await ada.refuses("POST", f"{path}/pings", None, "cannot decrypt")
    await ada("PATCH", path, {"config": {"secret": "second"}})
    await ada("POST", f"{path}/pings", status=204)
    await event("second", form=True)

    # A node without hook_targets has no key for secrets, so it must refuse to store a secret.
    config = sender.delivery._config
    sender.delivery._config = config.model_copy(update={"hook_targets": ()})
    await ada.refuses("PATCH", path, {"config": {"secret": "third"}}, "hook_targets")
    sender.delivery._config = config

    await ada("PUT", "collaborators/eve", {"permission": "admin"})
    eve = Client(here, "eve", set())
    assert [each["id"] for each in await eve.get("hooks")] == [made["id"]]
    await ada("DELETE", "collaborators/eve")
    await eve("PATCH", path, {"config": {"url": f"{TARGET}/other"}}, 404)
    await ada("DELETE", path, status=204)


async def check_collaborators(ada, bob):
    async def listed(query=""):
        return {
            each["login"]: each["role_name"]
            for each in await ada.shows("Collaborator", "GET", f"collaborators?{query}")
        }

    await ada("GET", "collaborators/bob", status=404)
    await ada("PUT", "collaborators/Bob", status=204)
    await ada("GET", "collaborators/bob", status=204)
    await bob("PUT", "contents/bob", file())
    assert await listed() == {"ada": "admin", "bob": "write", "root": "admin"}
    assert await listed("affiliation=outside") == {"bob": "write"}
    assert await listed("permission=admin") == {"ada": "admin", "root": "admin"}
    for account, role in (("bob", "write"), ("eve", "none"), ("root", "admin")):
        shown = await ada.shows(
            "RepositoryCollaboratorPermission", "GET", f"collaborators/{account}/permission"
        )
        assert shown["permission"] == role
    assert await ada.get("invitations") == []
    await ada("DELETE", "collaborators/bob", status=204)
    await bob("GET", REPOSITORY, status=404)


async def check_teams(here, root, ada, eve):
    body = {"name": "Web Team", "description": "Builds the site", "privacy": "secret"}
    await root.refuses("POST", TEAMS, body | {"privacy": "closed"}, "privacy")
    await root.refuses("POST", TEAMS, body | {"parent_team_id": 1}, "parent_team_id")
    await root.refuses("POST", TEAMS, {"name": "QA"}, "unique")
    await root.refuses("POST", TEAMS, {"name": "…"}, "Invalid name")
    await root.refuses("DELETE", f"{TEAMS}/qa", None, "not a team")
    await here.create("acme-web-team-2/secret")  # makes the group name acme-web-team-2 unavailable
    # The second team reuses the deleted team's slug, but does not inherit its grants.
    for number in ("", "-3"):
        made = await root.shows("TeamFull", "POST", TEAMS, body, 201)
        team = "/api/v3" + made["url"].partition("/api/v3")[2] if number else f"{TEAMS}/web-team"
        grant = f"{team}/repos/{WEB}"
        stored = f"acme-web-team{number}"
        assert made["slug"] == "web-team"
        assert made["repos_count"] == 0
        assert await root.get(team) == made
        assert [each["slug"] for each in await root.shows("Team", "GET", TEAMS)] == [
            "qa",
            "web-team",
        ]
        await root.refuses("POST", TEAMS, body, "unique")
        await ada("GET", team, status=404)
        await ada("PUT", f"{team}/memberships/ada", status=404)

        await root.shows("TeamMembership", "PUT", f"{team}/memberships/eve", {"role": "maintainer"})
        await eve("PUT", f"{team}/memberships/bob")
        assert here.service.access.state.members(stored) == {"eve": "admin", "bob": "read"}
        membership = await eve.shows("TeamMembership", "GET", f"{team}/memberships/bob")
        assert membership["role"] == "member"
        assert [
            each["login"]
            for each in await eve.shows("SimpleUser", "GET", f"{team}/members?role=member")
        ] == ["bob"]
        await eve("DELETE", f"{team}/memberships/bob", status=204)
        await eve("GET", f"{team}/memberships/bob", status=404)
        await eve("PATCH", team, {"name": "Admins"}, 403)
        with pytest.raises(AccessRefused):
            await here.service.edits.edit(
                Credential.of("eve-all"), {stored: {"team": {"organization": "qa"}}}
            )
        assert await eve.get("/api/v3/user/orgs") == []
        query = '{organization(login:"acme"){team(slug:"web-team"){members{nodes{login}}}}}'
        answer = (await eve("POST", "/api/graphql", {"query": query})).json
        assert answer["data"]["organization"]["team"] == {"members": {"nodes": [{"login": "eve"}]}}

        await ada("GET", grant, status=404)
        await ada("PUT", grant, {"permission": "push"}, 204)
        await ada("GET", grant, status=204)
        shown = await ada.shows(
            "TeamRepository", "GET", grant, accept="application/vnd.github.v3.repository+json"
        )
        assert shown["role_name"] == "write"
        assert shown["permissions"]["admin"] is False
        assert [
            each["full_name"]
            for each in await eve.shows("MinimalRepository", "GET", f"{team}/repos")
        ] == [WEB]
        (shown,) = await ada.shows("Team", "GET", "teams")
        assert shown["slug"] == "web-team"
        assert shown["permission"] == "push"
        assert shown["description"] is None
        assert (await eve.get(team))["description"] == body["description"]
        edited = await eve.shows("TeamFull", "PATCH", team, {"description": None})
        assert edited["description"] is None
        await ada("DELETE", grant, status=204)
        await eve("GET", REPOSITORY, status=404)
        await ada("PUT", grant)
        await eve("DELETE", team, status=403)
        await root("DELETE", team, status=204)
        await eve("GET", REPOSITORY, status=404)


async def check_protection(here, ada, bob, eve):
    numbers = count()

    async def protect(branch="main", **rule):
        shown = await ada.shows("ProtectedBranch", "PUT", f"branches/{branch}/protection", rule)
        assert await ada.shows("BranchProtection", "GET", f"branches/{branch}/protection") == shown
        assert all(
            shown[name]["enabled"] == value
            for name, value in rule.items()
            if isinstance(value, bool)
        )
        return shown

    async def only_these_may_push(*allowed):
        for name, client in (("ada", ada), ("bob", bob), ("eve", eve)):
            await client(
                "PUT", f"contents/{name}-{next(numbers)}", file(), 201 if name in allowed else 422
            )

    await ada("PUT", f"{TEAMS}/qa/repos/{WEB}", {"permission": "push"})
    await ada("PUT", "collaborators/eve")
    await ada.refuses("GET", RULE, None, "the rule for HEAD", 404)
    await ada.refuses("GET", "branches/next/protection", None, "Branch not protected", 404)
    shown = await protect(
        enforce_admins=False, restrictions={"users": [], "teams": ["qa"], "apps": []}
    )
    assert [each["slug"] for each in shown["restrictions"]["teams"]] == ["qa"]
    await only_these_may_push("ada", "bob")
    await protect(enforce_admins=True, restrictions={"users": ["eve"], "teams": []})
    await only_these_may_push("eve")
    enforced = await ada.shows("ProtectedBranchAdminEnforced", "GET", f"{RULE}/enforce_admins")
    assert enforced["enabled"]
    assert [each["login"] for each in await ada.get(f"{RULE}/restrictions/users")] == ["eve"]
    assert (await ada.get(f"{RULE}/restrictions"))["users"] == await ada.get(
        f"{RULE}/restrictions/users"
    )
    await protect(enforce_admins=True, lock_branch=True)
    await ada.refuses("PUT", "contents/locked", file(), "protected")
    await bob("GET", RULE, status=403)

    checks = f"{RULE}/required_status_checks"
    await ada.refuses("PATCH", checks, {"strict": True}, "not enabled", 404)
    asked = {
        "strict": True,
        "contexts": ["ci"],
        "checks": [{"context": "CI", "app_id": -1}, {"context": "lint"}],
    }
    protection = await protect(enforce_admins=False, required_status_checks=asked)
    shown = protection["required_status_checks"]
    assert shown["strict"] is True
    assert shown["contexts"] == ["CI", "lint"]
    assert shown["checks"][1] == {"context": "lint", "app_id": None}
    assert shown == await ada.shows("StatusCheckPolicy", "GET", checks)
    of_main = (await bob.get("branches/main"))["protection"]
    assert of_main["required_status_checks"]["enforcement_level"] == "non_admins"
    await only_these_may_push("ada")
    await protect(enforce_admins=True, required_status_checks=asked)
    await only_these_may_push()
    assert await ada.shows("StatusCheckPolicy", "PATCH", checks, {"strict": False}) == shown | {
        "strict": False
    }
    for method, body, left in [
        ("PUT", ["a", "b"], "ab"),
        ("POST", {"contexts": ["c"]}, "abc"),
        ("DELETE", ["B"], "ac"),
    ]:
        assert (
            (await ada(method, f"{checks}/contexts", body, 200)).json
            == await ada.get(f"{checks}/contexts")
            == list(left)
        )
    await ada("DELETE", checks, status=204)
    await only_these_may_push("ada", "bob", "eve")

    assert "restrictions" not in await protect(
        "next", enforce_admins=True, restrictions=None, required_status_checks=None
    )
    await ada.refuses("DELETE", "git/refs/heads/next", None, "protected")
    await protect("next", enforce_admins=False, allow_force_pushes=True, allow_deletions=True)
    await bob("DELETE", "git/refs/heads/next")

    assert not (
        await ada.shows("ProtectedBranchAdminEnforced", "GET", f"{RULE}/required_signatures")
    )["enabled"]
    for part in ("/required_signatures", "/required_pull_request_reviews", ""):
        await ada("DELETE", RULE + part, status=204)
    assert here.service.access.state.named(WEB).protect.keys() == {"refs/heads/next"}
    await ada.create(
        "refs",
        ref="refs/heads/data/protection",
        sha=(await ada.get("branches/main"))["commit"]["sha"],
    )
    assert (await bob.get("branches/data/protection"))["name"] == "data/protection"


async def check_reviews(here, ada, bob):
    path = f"{RULE}/{REVIEWS}"

    def stored():
        rule = msgspec.to_builtins(here.service.access.state.named(WEB).protect[MAIN])
        return {field: rule[field] for field in rule.keys() - {"push", "force"}}

    await ada.refuses("PATCH", path, {}, "no rule of its own", 404)
    await ada("PUT", RULE, {REVIEWS: None})
    await ada.refuses("GET", path, None, "not enabled", 404)
    for asked, words in [
        ({"dismissal_restrictions": {"users": ["bob"]}}, "omit dismissal_restrictions"),
        ({"bypass_pull_request_allowances": {"apps": ["bot"]}}, "allowances.apps"),
        ({"bypass_pull_request_allowances": {"users": ["nobody"]}}, "Invalid users"),
        ({"required_approving_review_count": 11}, "<= 10"),
        ({"required_reviewers": []}, "required_reviewers"),
    ]:
        await ada.refuses("PATCH", path, asked, words)
    assert stored() == {}

    asked = {"dismiss_stale_reviews": True, "dismissal_restrictions": {}}
    body = {REVIEWS: asked, "enforce_admins": False, "required_status_checks": {"contexts": []}}
    shown = (await ada.shows("ProtectedBranch", "PUT", RULE, body))[REVIEWS]
    assert shown == await ada.shows("ProtectedBranchPullRequestReview", "GET", path)
    assert shown["required_approving_review_count"] == 1
    assert (shown["dismiss_stale_reviews"], shown["require_last_push_approval"]) == (True, False)
    await ada.refuses("PUT", "contents/direct", file(), "only by a merge")

    await here.edit({WEB: {"protect": {MAIN: {"approvers": ["qa"]}}}})
    asked = {
        "required_approving_review_count": 0,
        "bypass_pull_request_allowances": {"users": ["Bob"]},
    }
    shown = await ada.shows("ProtectedBranchPullRequestReview", "PATCH", path, asked)
    assert [each["login"] for each in shown["bypass_pull_request_allowances"]["users"]] == ["bob"]
    await bob("PUT", "contents/direct", file())

    await ada("DELETE", f"{RULE}/required_status_checks")
    # A script that was written for 0.8.0 sends one of these, and knows nothing of approvals.
    for body in ({"restrictions": None}, {"restrictions": None, REVIEWS: None}):
        kept = await ada("PUT", RULE, body)
        assert kept.json[REVIEWS] == shown
        assert "still requires pull requests" in kept.headers["x-gitquorum-notes"]
    assert stored() == {
        "approvals": 0,
        "approvers": ("qa",),
        "skip_review": ("bob",),
        "github_flags": ("dismiss_stale_reviews",),
    }
    await ada("PUT", RULE, {REVIEWS: {"required_approving_review_count": 2}})
    assert stored() == {"approvals": 2, "approvers": ("qa",)}
    await ada("DELETE", path)
    assert stored() == {}
    assert "x-gitquorum-notes" not in (await ada("PUT", RULE, {REVIEWS: None})).headers


async def test_an_open_cluster_refuses_settings_that_need_access_control(tmp_path):
    async with site(tmp_path, access="open") as here:
        api = Client(here, "anyone", set())
        api.headers = {}
        await api(
            "POST",
            "/api/v3/orgs/acme/repos",
            {"name": "web", "description": "new"},
            422,
            accept=TERRAFORM,
        )
        await here.create(WEB)
        await api.refuses(
            "PATCH", REPOSITORY, {"name": "shop", "description": "new"}, "access control"
        )
        await api.refuses("POST", "keys", {"key": public_line()}, "access control")
        answer = await api("PATCH", REPOSITORY, FROM_TERRAFORM, accept=TERRAFORM)
        assert answer.json["name"] == "web"


def test_optional_fields_with_default_values_are_omitted_from_records():
    hook = {"kind": "hook", "url": URL, "repos": [WEB], "by": "ada", "since": 0, "format": "github"}
    defaults = json.loads('{"secret": "", "content_type": "json", "active": true}')
    assert json.loads(encode(msgspec.convert(hook | defaults, Hook))) == hook
    assert json.loads(encode(decode(WEB, b'{"keys": {"ci": {"key": "k", "title": ""}}}'))) == {
        "keys": {"ci": {"key": "k"}}
    }
