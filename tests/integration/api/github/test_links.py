"""Follows every URL and URI template in the responses of ``/api/v3`` and in GitHub's ``push``
event."""

import json
import re
from urllib.parse import quote

import pytest

from tests.support.github import WEB, Api, file
from tests.support.github_links import SITE, expanded, links_in
from tests.support.in_process.git_node import git
from tests.support.in_process.runtime import OPERATOR
from tests.support.in_process.site import site
from tests.support.values.ssh import public_line
from tests.support.waiting import until

TARGET = "https://ci.example.org"
BRANCH = "topic/a#b"

NOT_OFFERED = re.compile(
    r"""/api/v3(/repos/acme/web/(assignees|comments|commits/\w+/comments|contributors|deployments|downloads|events|forks
        |hooks/\d+/test|issues.*|labels|languages|milestones|notifications|stargazers|subscribers|subscription)
    |/users?(/\w+)?/(emails|events|followers|following|gists|keys|received_events|starred|subscriptions)
    |/orgs/acme/(events|hooks|issues|members|public_members)
    |/(applications|emojis|events|feeds|gists.*|issues|notifications|search/.*))""",
    re.VERBOSE,
)
"""Matches the links to features that gitquorum lacks."""


@pytest.mark.long
async def test_every_link_works_unless_its_feature_is_unsupported(tmp_path, monkeypatch):
    monkeypatch.setattr("node.service.delivery.backlog.PAUSE_S", 0.0)
    monkeypatch.setattr("node.service.delivery.sender.ROUND_S", 0.02)
    async with site(tmp_path, hook_targets=(TARGET,), public_url=SITE) as here:
        ada = await here.account("ada", admin=True)
        await here.edit({"acme": {"kind": "group", "members": {"ada": "admin"}}})
        api = Api(here, token=ada.token)
        taken = here.cluster.receiver.taken
        client = here.client(WEB)
        library = await here.create("acme/lib", {"in-library": ""})
        await here.service.hooks.add(OPERATOR, "ci", TARGET, [WEB], "github")
        modules = (
            '[submodule "l"]\npath = lib\nurl = ../lib.git\n[submodule "o"]\npath = other\n'
            "url = https://example.org/o\n"
        )
        gitlinks = b"".join(
            b"M 160000 %b %b\n" % (library.encode(), name) for name in (b"lib", b"other")
        )
        await here.create(WEB)
        first = await here.commit(
            WEB,
            {"README": "", "d/a b": "one\n", "back\\slash": "", ".gitmodules": modules},
            more=gitlinks,
        )
        await until(lambda: len(taken) == 1, every_s=0.01)
        tip = await here.commit(
            WEB, {"d/a b": "two\n", "README": None}, "Second", BRANCH, onto=first
        )
        await until(lambda: len(taken) == 2, every_s=0.01)
        git("-c", "user.name=a", "-c", "user.email=a@b", "tag", "-m", "v1", "v1", tip, cwd=client)
        git("tag", "v2-blob", f"{first}:README", cwd=client)
        await here.push(WEB)
        await until(lambda: len(taken) == 4, every_s=0.01)
        events = {each["ref"]: each for each in (json.loads(posted.body) for posted in taken)}
        assert {ref: each["base_ref"] for ref, each in events.items() if each["base_ref"]} == {
            "refs/tags/v1": f"refs/heads/{BRANCH}"
        }
        assert events[f"refs/heads/{BRANCH}"]["compare"] == f"{SITE}/{WEB}/compare/{first}...{tip}"

        tag, blob = (
            git("rev-parse", name, cwd=client).decode().strip() for name in ("v1", "main:d/a b")
        )
        paths = [
            "/api/v3/user",
            "/api/v3/orgs/acme",
            f"/api/v3/repos/{WEB}",
            "branches",
            f"branches/{quote(BRANCH)}",
        ]
        paths += [
            "contents",
            "contents/d",
            "contents/lib",
            "readme",
            "commits/main",
            "compare/main...v1",
            "git/refs",
        ]
        paths += [
            "git/trees/main?recursive=1",
            f"git/commits/{tip}",
            f"git/tags/{tag}",
            f"git/blobs/{blob}",
        ]
        # Skips the tag that points to a blob, because that tag has no commit or archive.
        paths += ["tags?per_page=1&page=2"]
        restrictions = {"users": ["ada"], "teams": []}
        await api("PUT", f"branches/{quote(BRANCH)}/protection", {"restrictions": restrictions})
        await api("POST", "keys", {"key": public_line()})
        await api("POST", "hooks", {"config": {"url": f"{TARGET}/other"}, "active": False})
        await api("POST", f"statuses/{quote(BRANCH)}~0", {"state": "success"})
        release = (await api("POST", "releases", {"tag_name": "v1"})).json
        await api(
            "POST",
            f"releases/{release['id']}/assets?name=first",
            b"asset",
            content_type="text/plain",
        )
        team = (await api("POST", "/api/v3/orgs/acme/teams", {"name": "QA"})).json
        membership = (
            await api("PUT", f"{team['url'].removeprefix(SITE)}/memberships/ada", {})
        ).json
        paths += [
            "/api/v3/",
            f"branches/{quote(BRANCH)}/protection",
            "keys",
            "hooks",
            "collaborators",
            "commits/v1/status",
        ]
        answers = {path: await api.get(path) for path in (*paths, "releases", "statuses/v1")}
        written = (await api("PUT", "contents/new", file(branch=BRANCH))).json

        values = {
            "branch": BRANCH,
            "base": "main",
            "head": "v1",
            "path": "d/a b",
            "archive_format": "zipball",
            "ref": BRANCH,
        }
        values |= {"org": "acme", "name,label": "name=second"}
        sha_of = {"blobs": blob, "git_refs": "tags/v1", "git_tags": tag}
        bodies = {}
        statuses = {}
        for field, template in sorted(set(links_in([answers, events, written, team, membership]))):
            more = {"repository": {"owner": "acme", "repo": "web"}, "user": {"user": "ada"}}.get(
                field.split("_")[0], {}
            )
            target = expanded(
                template, values | more | {"sha": sha_of.get(field, tip)}
            ).removeprefix(SITE)
            if field == "merges":
                answer = await api("POST", target, {"base": BRANCH, "head": "main"}, 204)
            elif field in ("ping", "upload"):
                answer = await api("POST", target, b"{}", content_type="application/json")
            elif field in ("clone", "git", "ssh") and target.endswith(".git"):
                answer = await api("GET", f"{target}/info/refs?service=git-upload-pack")
            elif NOT_OFFERED.fullmatch(target):
                assert "gitquorum" in (await api("GET", target, status=404)).json["message"], field
                continue
            elif field in ("archive", "tarball", "zipball"):
                answer = await api(
                    "GET",
                    (await api("GET", target, status=302)).headers["location"].removeprefix(SITE),
                )
            else:
                answer = await (
                    api("GET", target) if target.startswith("/api/v3/") else ada.get(target)
                )
            bodies[template] = answer.body
            statuses[template] = answer.status
        assert {template: status for template, status in statuses.items() if status >= 300} == {}

        repository, compared, module = (
            answers[each] for each in (f"/api/v3/repos/{WEB}", "compare/main...v1", "contents/lib")
        )
        for field, key, value in (
            ("blobs", "sha", blob),
            ("branches", "name", BRANCH),
            ("commits", "sha", tip),
            ("compare", "ahead_by", 1),
            ("contents", "sha", blob),
            ("git_commits", "message", "Second"),
            ("git_refs", "ref", "refs/tags/v1"),
            ("git_tags", "tag", "v1"),
            ("trees", "truncated", False),
        ):
            assert json.loads(bodies[repository[f"{field}_url"]])[key] == value
        assert bodies[repository["archive_url"]].startswith(b"PK")
        assert b"<svg" in bodies[repository["owner"]["avatar_url"]]
        assert bodies[compared["diff_url"]] == git("diff", first, tip, cwd=client)
        assert bodies[compared["patch_url"]] == git(
            "format-patch", "--stdout", "--no-signature", "-1", tip, cwd=client
        )
        assert b"in-library" in bodies[module["git_url"]]
        assert b"in-library" in bodies[module["html_url"]]
        listed = {each["name"]: (each["type"], each["git_url"]) for each in answers["contents"]}
        assert listed["lib"] == ("file", module["git_url"])
        assert listed["other"] == ("file", None)
