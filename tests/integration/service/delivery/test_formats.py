"""Tests the GitHub and Slack webhook formats.
The githubkit library checks the signatures and validates the bodies."""

import json

import pytest
from githubkit.webhooks import parse, verify

from node.common.ports.objects import EMPTY_PACK
from node.protocol.model.names import RepositoryName
from node.service.delivery import commits, events
from node.service.write.command import Command
from tests.support.in_process.git_node import git
from tests.support.in_process.runtime import OPERATOR, oid, push_to, simulated
from tests.support.in_process.site import site
from tests.support.in_process.terminal import terminal
from tests.support.waiting import until
from tests.unit.service.delivery.hook_cluster import BOB, TARGET, URL, HookCluster


def bodies(world):
    return [json.loads(posted.body) for posted in world.receiver.taken]


@pytest.mark.long
async def test_githubkit_accepts_the_ping_event_and_all_push_events(tmp_path, capsys, monkeypatch):
    monkeypatch.setattr("node.service.delivery.backlog.PAUSE_S", 0.0)
    monkeypatch.setattr("node.service.delivery.sender.ROUND_S", 0.02)
    async with site(tmp_path, hook_targets=(TARGET,)) as here, terminal(here, capsys) as shell:
        secret = json.loads(
            (await shell.run(f"hook add ci {URL} --repos '*' --format github --json")).out
        )["secret"]
        taken = here.cluster.receiver.taken
        client = here.client("acme/web")

        async def event():
            await until(lambda: taken, every_s=0.01)
            posted = taken.pop(0)
            assert all(
                verify(secret, posted.body, posted.headers[f"X-Hub-Signature{each}"])
                for each in ("", "-256")
            )
            return parse(posted.headers["X-GitHub-Event"], posted.body)

        await shell.run("hook test ci")
        assert (await event()).hook.config.url == TARGET

        first = await here.create("acme/web", {"a": "1", "b": "1"})
        push = await event()
        assert push.created is True
        assert push.after == first
        assert push.head_commit.added == ["a", "b"]
        assert push.repository.full_name == "acme/web"
        assert push.repository.default_branch == "main"
        assert push.repository.private is True

        empty = b"commit refs/heads/main\ncommitter <> 1 +0000\ndata 0\n"
        tip = await here.commit(
            "acme/web", {"a": "2", "b": None, b"c\n\xff": ""}, "Two\n\nlines\n", more=empty
        )
        push = await event()
        assert push.before == first
        assert push.forced is False
        assert push.head_commit.id == tip
        assert [
            (each.message, each.added, each.modified, each.removed) for each in push.commits
        ] == [
            ("Two\n\nlines", ["c\n\ufffd"], ["a"], ["b"]),
            ("", [], [], []),
        ]

        git("-c", "user.name=a", "-c", "user.email=a@b", "tag", "-m", "v1", "v1", first, cwd=client)
        git("tag", "v2-blob", f"{first}:a", cwd=client)
        await here.push("acme/web")
        tag = await event()
        blob = await event()
        assert tag.ref == "refs/tags/v1"
        assert tag.commits == []
        assert tag.head_commit.id == first
        assert blob.head_commit is None

        monkeypatch.setattr(commits, "COMMITS_MAX", 1)
        tip = await here.commit("acme/web", {"a": "3"}, onto=first, more=empty)
        push = await event()
        assert push.forced is True
        assert [each.id for each in push.commits] == [tip]
        assert push.head_commit.id == tip

        monkeypatch.setattr(commits, "LOG_BYTES_MAX", 1000)
        tip = await here.commit("acme/web", {f"file-{number}": "" for number in range(200)})
        push = await event()
        assert [(each.id, each.added) for each in push.commits] == [(tip, [])]

        tip = await here.commit("acme/web", {"a": "4"}, "A long message. " * 200)
        push = await event()
        assert [each.id for each in push.commits] == [tip]
        assert push.head_commit.message.startswith("A long message.")

        await push_to(
            here.service,
            RepositoryName("acme", "web"),
            [Command(tag.ref, tag.after, oid(0))],
            EMPTY_PACK,
            by=OPERATOR,
        )
        assert (await event()).deleted


@pytest.mark.long
@simulated
async def test_a_github_webhook_receives_each_ref_change_once_after_an_outage(monkeypatch):
    monkeypatch.setattr(events, "CHANGES_MAX", 3)
    async with HookCluster() as world:
        await world.make("bob/web")
        await world.service.hooks.add(BOB, "ci", URL, ["bob/*"], "github")
        world.receiver.status = lambda posted: 503
        for number in range(8):
            await world.move("bob/web", ["main", f"b{number}"])
        await world.settle(20)
        assert len(world.receiver.tried) > len(
            {each.headers["X-GitHub-Delivery"] for each in world.receiver.tried}
        )
        world.receiver.status = lambda posted: 200 if len(world.receiver.tried) % 2 else 503
        await world.settle(60)
        main = [each for each in bodies(world) if each["ref"] == "refs/heads/main"]
        assert sorted(each["ref"] for each in bodies(world) if each not in main) == [
            f"refs/heads/b{number}" for number in range(8)
        ]
        assert [(each["before"], each["after"]) for each in main] == [(oid(0), oid(8))]
        assert main[-1]["pusher"]["name"] == "ada"


@simulated
async def test_names_are_escaped_in_slack_messages():
    async with HookCluster() as world:
        await world.make("bob/web")
        await world.service.hooks.add(BOB, "chat", URL, ["bob/*"], "slack")
        await world.service.hooks.test(BOB, "chat")
        await world.move("bob/web", ["<!channel>\u202e\x9b"])
        await world.settle(3)
        await world.drop("bob/web")
        await world.settle(3)
        assert [each["text"].partition(" http")[0] for each in bodies(world)] == [
            "This is a test of the gitquorum webhook chat.",
            "bob/web: ada created &lt;!channel&gt;\\u202e\\x9b (0000000)",
            "bob/web: ada deleted the repository",
        ]
