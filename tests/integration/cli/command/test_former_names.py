"""Walks every command, route and page that takes a name, with a former name. A new one fails here
until it is listed.

Each name was changed twice. The repository never existed under the first name of its owner.
"""

import json
import re
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from typer.main import get_command

from api import authorization
from api.github.app import ROUTES
from api.web.addresses import ADDRESSES
from node.__main__ import app
from node.protocol.model.names import RepositoryName
from node.service.read.reads import Consistency
from tests.support.asgi import ask
from tests.support.authorization import declared_needs
from tests.support.github import Api
from tests.support.in_process.runtime import OPERATOR, A
from tests.support.in_process.site import site, words
from tests.support.in_process.terminal import terminal
from tests.support.values.access import group, user
from tests.support.values.ssh import public_line
from tests.support.waiting import until

pytestmark = pytest.mark.usefixtures("unpaced_queries")

FORMER = {"user": "bob", "group": "acme", "team": "qa", "repo": "acme/web", "gone": "acme/gone"}
PRESENT = {
    "user": "rob",
    "group": "corp",
    "team": "testers",
    "repo": "corp/site",
    "gone": "corp/gone",
}

READS = """
    repo list --owner {group} | repo show {repo} | repo where {repo} | repo access {repo} | \
repo outposts {repo}
    repo conflicts {repo} | repo protect {repo} | repo protect {group} | repo job {repo} | \
repo search {repo} text
    repo reflog {repo} | lfs missing {repo} | hook list --repo {repo} | quota show {repo} | \
quota show {group}
    group list {group} | token list --user {user} | token list --repo {repo} | \
key list --user {user} | key list --repo {repo}
    access log {user} | push-mirror list --repo {repo}
    repo autolink {repo} | repo autolink {group} | repo merging {repo} | repo merging {group}
"""
"""These print the same under both names."""
FOLLOWING = """
    repo fork {repo} root/fork | repo grant {repo} {user} read | repo edit {repo} --about x | \
repo undelete {gone}
    repo protect {repo} topic --push {user} | quota set {repo} 1GB
    repo autolink {repo} JIRA- https://jira.example.org/<num> | repo merging {repo} --methods squash
    hook add all https://ci.example.org/ --repos {group}/* | token create ci --repo {repo} | \
token rotate ci --repo {repo}
    token revoke ci --repo {repo} --yes | group set testers {user} write | \
repo rename {repo} corp/shop
"""
REFUSED = """
    repo create {group}/new | repo delete {repo} --yes | quota set {group} 1GB | user add {user} | \
user edit {user} --admin
    user rename {user} x | user link {user} sso 1 | user unlink {user} sso | \
user disable {user} --yes | user enable {user}
    user remove {user} --yes | user remove root --hand-over {user} --dry-run | group add {group} | \
group rename {group} x
    group edit {group} --writers-create | group set {group} root read | group remove {group} --yes
    token create x --user {user} | token rotate all --user {user} | \
token revoke all --user {user} --yes
    key add {key} --user {user} | key remove laptop --user {user} --yes | repo protect {group} main
    repo autolink {group} JIRA- https://jira.example.org/<num>
"""
"""These say that there was a rename."""
ELSEWHERE = {
    "audit": "unit/diagnose/audit/test_renames.py",
    "restore": "backup/test_renamed_owners.py",
    "tx show": "the test of routes below",
    "repo purge": "finds the repository as repo undelete does",
    **dict.fromkeys(("repo import", "repo rescue"), "create a repository, or refuse a renamed one"),
    **dict.fromkeys(
        ("open", "repo export", "repo sweep", "repo restore-ref", "repo reviews", "lfs unlock"),
        "only pass the name on to the node",
    ),
    **dict.fromkeys(("proposal release", "proposal remove"), "only pass the name on to the node"),
    **dict.fromkeys(
        ("verify", "repair", "repo recover"), "need a node's files, and the node resolves the name"
    ),
    **dict.fromkeys(
        ("up", "setup", "hook test", "hook adopt", "hook remove"),
        "take the name of a new admin or of a hook",
    ),
    **dict.fromkeys(
        ("push-mirror token", "push-mirror retry", "push-mirror resume", "push-mirror remove"),
        "take the name of a mirror",
    ),
    "init": "takes the name of a new cluster",
    "push-mirror add": "finds the repositories as hook add does",
    "push-mirror overwrite": "takes the name that the mirror's error prints",
}

PARAMETERS = {
    "owner": "{group}",
    "account": "{user}",
    "for": "{user}",
    "name": "{repo}",
    "repository": "{repo}",
}
"""The query parameters of REST that take a name."""
OTHER_PARAMETERS = """
    action before branch commits context cursor dry_run entries former from hand_over ignore_case
    incomplete limit lines now path permanent q ref regex rev revoke role since until
"""
BY_ID = (
    "/-/trash/",
    "/-/copies/",
    "/-/stored/",
    "/-/restoration/locks/",
    "/snapshots/",
    "/scrub/",
    "/repair/",
)


@asynccontextmanager
async def renamed(folder, capsys):
    async def rename(**names):
        for old, new in names.items():
            assert (await here.service.owners.rename(old, new, by=OPERATOR)).finished

    async with (
        site(folder, hook_targets=["https://ci.example.org"]) as here,
        terminal(here, capsys) as shell,
    ):
        acme = group(bob="write") | {"protect": {"refs/heads/stable": {"push": ["bob"]}}}
        await here.edit({"bob": user("bob", admin=True), "acme": acme, "qa": group(bob="read")})
        await here.edit({"bob": {"keys": {"laptop": {"key": public_line()}}}})
        await shell.run("token create spare --user root", token="bob-all")
        await here.create("acme/gone")
        await here.service.names.delete(RepositoryName.parse("acme/gone"), by=OPERATOR, key=None)
        await rename(bob="bo", acme="firm", qa="testers")
        await here.create("firm/web", {"a": "text"}, grants={"bo": "write", "testers": "read"})
        await shell.run("hook add ci https://ci.example.org/ --repos firm/web")
        await shell.run("repo rename firm/web firm/site")
        await rename(bo="rob", firm="corp")
        await until_delivered(here, "firm/web")
        yield here, shell


async def until_delivered(here, repository):
    """A pending event would show its age, which differs between two requests."""
    last = (
        await here.service.reads.read(RepositoryName.parse(repository), Consistency.LOCAL)
    ).position.version
    await until(
        lambda: any(event["to"] == last for event in here.cluster.receiver.events), every_s=0.02
    )
    await until(lambda: not here.cluster[A].runtime.hooks.backlogs.waiting(None), every_s=0.02)


def lines_of(text):
    return [each.strip() for each in re.split(r"[|\n]", text) if each.strip()]


def in_present_names(text):
    for kind in ("repo", "gone", "user", "group", "team"):
        text = re.sub(rf"\b{FORMER[kind]}\b", PRESENT[kind], text)
    return text


def commands_in(command, path=""):
    """Yields the commands that take the name of an account, a group or a repository."""
    if hasattr(command, "list_commands"):
        for name in command.list_commands(None):
            yield from commands_in(command.get_command(None, name), f"{path} {name}".strip())
    elif any(
        re.search(r"OWNER|GROUP|ACCOUNT|^\[?NAME\]?$", each.metavar or "")
        or each.name in ("owner", "repos", "repository")
        for each in command.params
    ):
        yield path


def test_every_command_that_takes_a_name_is_walked():
    lines = (*lines_of(READS + FOLLOWING + REFUSED), *ELSEWHERE)
    assert [
        name
        for name in commands_in(get_command(app))
        if not any(f"{each} ".startswith(f"{name} ") for each in lines)
    ] == []


def test_every_route_of_a_repository_has_its_name_resolved_by_the_authorizer():
    routes = [(path, needs) for (_, path), needs in declared_needs().items()]
    routes += [(each.path, each.needs) for each in ROUTES] + [
        (each.pattern.pattern, each.needs) for each in ADDRESSES
    ]
    named = [(path, needs) for path, needs in routes if re.search("{repo}|<repository>", path)]
    others = [
        path
        for path, needs in named
        if needs.on is not authorization.On.REPOSITORY and not path.startswith(BY_ID)
    ]
    assert len(named) > 100
    assert others == []


@pytest.mark.long
async def test_commands_follow_a_rename_or_say_that_there_was_one(tmp_path, capsys):
    async with renamed(tmp_path, capsys) as (_, shell):
        for line in lines_of(READS):
            former, present = [
                (await shell.run(f"{line.format(**names)} --json")).out
                for names in (FORMER, PRESENT)
            ]
            assert in_present_names(former) == in_present_names(present), line
        key = tmp_path / "key.pub"
        key.write_text(public_line())
        for line in lines_of(REFUSED):
            said = (
                await shell.run(
                    line.format(**FORMER, key=key), code=3 if "repo delete" in line else 2
                )
            ).err
            assert "renamed to" in said, line

        exported = (await shell.run("access export")).out
        file = tmp_path / "access.json"
        file.write_text(exported.replace('"corp/site": {', '"corp/web": {'))
        await shell.run("repo rename corp/site corp/web")
        await shell.run("repo rename corp/web corp/site")
        assert (
            "corp/web was renamed to corp/site"
            in (await shell.run(f"access import {file} --yes", code=2)).err
        )
        assert "rob still has admin" in (await shell.run("repo grant acme/web bob none")).err
        assert (
            "token revoke spare --user root"
            in (await shell.run("token revoke all --user rob --dry-run")).out
        )
        for line in lines_of(FOLLOWING):
            said = await shell.run(line.format(**FORMER))
        assert "removed" not in said.out, "the last command is no transfer"


@pytest.mark.long
async def test_routes_and_pages_answer_alike_under_a_former_name(tmp_path, capsys):
    def rest_paths():
        document = json.loads((Path(__file__).parents[4] / "docs/openapi.json").read_text())
        for path, operation in (
            (path, each["get"]) for path, each in document["paths"].items() if "get" in each
        ):
            query = {
                each["name"]
                for each in operation.get("parameters", ())
                if each.get("in") == "query"
            }
            if "{transaction_id}" not in path:
                assert query <= {*PARAMETERS, *OTHER_PARAMETERS.split()}, (
                    f"say whether {query} of {path} has a name"
                )
                yield from (
                    f"{path}?{name}={PARAMETERS[name]}" for name in query & PARAMETERS.keys()
                )
                if "{owner}" in path:
                    yield path

    def filled(path, names):
        owner = "{user}" if "/users/" in path else "{group}"
        path = (
            path.replace("{owner}/{repo}", "{repo}")
            .replace("{owner}", owner)
            .replace("{org}", "{group}")
        )
        return path.replace("{account}", "{user}").format(**names)

    async with renamed(tmp_path, capsys) as (here, shell):
        api = Api(here, token=shell.token)
        github = [
            each.path
            for each in ROUTES
            if each.method == "GET" and re.search("{(account|team|org)}", each.path)
        ]
        github += [
            each.path
            for each in ROUTES
            if each.method == "GET" and re.search("(users|orgs)/{owner}", each.path)
        ]
        git = [
            "/{repo}.git/info/refs?service=git-upload-pack",
            "/{repo}.git/info/lfs/locks",
            "/api/v3/repos/{repo}",
        ]
        for path in (*rest_paths(), *(each for each in github if "{org_id}" not in each), *git):
            former, present = [
                await ask(api.app, "GET", filled(path, each), headers=api.headers)
                for each in (FORMER, PRESENT)
            ]
            if b"was renamed to" not in former.body and "/search" not in path:
                assert former.status == present.status, path
                assert former.body == present.body, path
                assert present.status < 300, path

        query = {"query": '{ repositoryOwner(login: "bob") { login } }'}
        assert (await api("POST", "/api/graphql", query)).json["data"] == {
            "repositoryOwner": {"login": "rob"}
        }
        rule = {"restrictions": {"users": ["bob"], "teams": ["qa"]}, "enforce_admins": True}
        limits = (await api("PUT", "branches/main/protection", rule)).json["restrictions"]
        assert limits["users"][0]["login"] == "rob"
        assert limits["teams"][0]["slug"] == "testers"
        await api("DELETE", "collaborators/qa", status=404)

        browser = await here.account("boss", admin=True)
        eve = await here.account("eve")
        pages = (
            "/{group}",
            "/{repo}/settings",
            "/-/admin/accounts/{user}",
            "/-/admin/groups/{group}",
        )
        owners = {
            each.pattern.pattern
            for each in ADDRESSES
            if re.match("(?!.*<repository>).*<(owner|name)>", each.pattern.pattern)
        }
        assert all(
            any(re.fullmatch(pattern, page.format(**FORMER)) for page in pages)
            for pattern in owners
        )
        for page in pages:
            answer = await browser.get(page.format(**FORMER))
            if answer.status == 302:
                assert answer.headers["location"] == page.format(**PRESENT)
            else:
                assert words(answer) == await browser.reads(page.format(**PRESENT))
            for outsider in (eve, here.stranger()):
                answer = await outsider.get(page.format(**FORMER))
                assert not re.search(r"\b(corp|rob)\b", f"{answer.body} {answer.headers}"), page
        assert "renamed to rob" in words(
            await browser.post("/-/admin/accounts/bob", {"do": "enable"})
        )
        for path in (
            "/repos/acme/web",
            "/access?name=acme/web",
            "/acme/web.git/info/refs?service=git-upload-pack",
        ):
            answer = await ask(
                api.app, "GET", path, headers={"Authorization": f"Bearer {eve.token}"}
            )
            assert not re.search(b"corp|site", answer.body), path

        *_, push = (
            each
            for each in (await api.get("/repos/acme/web/history"))["changes"]
            if each["kind"] == "update"
        )
        txn_id = push["requests"][0]["transaction_id"]
        path = f"/transactions/{txn_id}?repo=corp/site&base={push['version'] - 1}"
        assert (await api.get(path))["name"] == "corp/site"
