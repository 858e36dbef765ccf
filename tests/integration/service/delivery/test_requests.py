"""Webhooks for pull requests, reviews and comments.
The githubkit library validates the bodies against GitHub's schemas."""

import json
from contextlib import asynccontextmanager

import pytest
from githubkit.webhooks import parse
from structlog.testing import capture_logs

from node.protocol.model.names import RepositoryName
from node.records.access.hooks.hook_events import EVENTS
from node.service.delivery import outboxes
from node.service.pulls.attention.announcements import AnnouncedPulls
from tests.support.github import WEB, Api, files
from tests.support.hooks import Hooks, short_pauses  # noqa: F401
from tests.support.in_process.forwarding import forwarding_site, switch_off
from tests.support.in_process.garbage import SOON, short_delays  # noqa: F401
from tests.support.in_process.git_node import git
from tests.support.in_process.moves import node_ids
from tests.support.in_process.operator_terminal import OperatorTerminal
from tests.support.in_process.runtime import OPERATOR, A
from tests.support.in_process.site import site
from tests.support.in_process.terminal import terminal
from tests.support.merge_queue import STRICT, Queue
from tests.support.pulls import propose, team
from tests.support.waiting import until
from tests.unit.service.delivery.hook_cluster import TARGET

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("unpaced_queries", "short_pauses")]


@asynccontextmanager
async def watched(folder, **settings):
    async with team(folder, hook_targets=(TARGET,), **settings) as t:
        yield t, Hooks(t.site)


async def comment(t, number, text):
    made = await t.rita("POST", f"issues/{number}/comments", {"body": text}, 201)
    return f"issues/comments/{made.json['id']}"


async def review_and_merge(t, settle):
    """Does everything that has an event. Returns the request's two heads."""
    await t.branch("side")
    await t.propose("topic", base="side", draft=True, title="<!channel> & more")
    first = await t.tip("topic")
    await t.bob("PATCH", "pulls/1", {"base": "main", "draft": False})
    await t.bob("POST", "pulls/1/requested_reviewers", {"reviewers": ["carol", "dave"]}, 201)
    await t.bob("DELETE", "pulls/1/requested_reviewers", {"reviewers": ["dave"]})
    on_line = [{"path": "topic", "line": 1, "body": "Why?"}]
    veto = await t.review(1, "REQUEST_CHANGES", comments=on_line)
    await t.carol("PUT", f"pulls/1/reviews/{veto['id']}", {"body": "Not yet."})
    line = f"pulls/comments/{veto['id'] + 1}"
    await t.carol("PATCH", line, {"body": "Why so?"})
    second = await t.write("topic", "more", "1\n", by=t.dave)
    await t.ada("PUT", f"pulls/1/reviews/{veto['id']}/dismissals", {"message": "Fixed."})
    said = await comment(t, 1, "Thanks")
    await t.rita("PATCH", said, {"body": "Thank you"})
    await settle()
    await t.ada("DELETE", said, status=204)
    await t.carol("DELETE", line, status=204)
    for change in ({"draft": True}, {"state": "closed"}, {"state": "open", "draft": False}):
        await t.bob("PATCH", "pulls/1", change)
    await t.land(1)
    await t.write("topic", "late", "1\n")
    await settle()
    return first, second


STORY = [
    ("pull_request.opened", "bob opened"),
    ("pull_request.edited", "bob edited"),
    ("pull_request.ready_for_review", "bob finished the draft of"),
    ("pull_request.review_requested", "bob asked carol to review"),
    ("pull_request.review_requested", "bob asked dave to review"),
    ("pull_request.review_request_removed", "bob no longer asks dave to review"),
    ("pull_request_review.submitted", "carol requested changes to"),
    ("pull_request_review_comment.created", "carol commented on"),
    ("pull_request_review.edited", "carol edited carol's review of"),
    ("pull_request_review_comment.edited", "carol edited a comment on"),
    ("pull_request.synchronize", "dave pushed to"),
    ("pull_request_review.dismissed", "ada dismissed carol's review of"),
    ("issue_comment.created", "ada commented on"),
    ("issue_comment.created", "rita commented on"),
    ("issue_comment.edited", "rita edited a comment on"),
    ("issue_comment.deleted", "ada deleted a comment on"),
    ("pull_request_review_comment.deleted", "carol deleted a comment on"),
    ("pull_request.converted_to_draft", "bob made a draft of"),
    ("pull_request.closed", "bob closed"),
    ("pull_request.reopened", "bob reopened"),
    ("pull_request.ready_for_review", "bob finished the draft of"),
    ("pull_request_review.submitted", "carol approved"),
    ("pull_request.closed", "bob merged"),
]


@pytest.mark.long
async def test_every_act_is_announced_in_each_format_and_only_to_hooks_that_ask(tmp_path):
    async with watched(tmp_path) as (t, hooks):
        await hooks.add("github", repos=["*"])
        await hooks.add("own", None, EVENTS)
        await hooks.add("slack", "slack")
        await hooks.add("pushes", events=["push"])
        await hooks.add("reviews", events=["pull_request_review"])
        await hooks.add("side", refs=["refs/heads/side"])
        first, second = await review_and_merge(t, hooks.settle)

        kinds = [each.headers["X-GitHub-Event"] for each in hooks.posts("github")]
        bodies = hooks.bodies("github")
        names = [f"{kind}.{body['action']}" for kind, body in zip(kinds, bodies, strict=True)]
        assert names == [name for name, _ in STORY]
        for kind, posted in zip(kinds, hooks.posts("github"), strict=True):
            parse(kind, posted.body)
        assert len({each.headers["X-GitHub-Delivery"] for each in hooks.posts("github")}) == 23

        # Jenkins looks for its script in this way.
        listed = await t.rita.get("contents/?ref=refs/pull/1/head")
        assert [each["name"] for each in listed] == ["more", "text", "topic"]
        await t.rita("GET", "contents/?ref=refs/pull/2/head", status=404)

        sent = dict(zip(names, bodies, strict=True))
        pushed = sent["pull_request.synchronize"]
        assert (pushed["before"], pushed["pull_request"]["head"]["sha"]) == (first, second)
        assert sent["pull_request.edited"]["changes"]["base"]["ref"] == {"from": "side"}
        assert sent["pull_request_review.submitted"]["review"]["state"] == "approved"
        assert sent["issue_comment.deleted"]["comment"]["user"]["login"] == "rita"
        merged = sent["pull_request.closed"]["pull_request"]
        by_rest = await t.rita.get("pulls/1")
        assert by_rest.keys() - merged.keys() == {"review_decision"}
        assert (merged["merged"], merged["merge_commit_sha"]) == (True, await t.tip())

        own = [each for each in hooks.bodies("own") if each["type"] != "repository.changed"]
        assert [each["type"] for each in own] == names
        assert own[7]["data"]["comment"]["path"] == "topic"
        assert own[-1]["data"]["pull_request"]["merge_commit"] == await t.tip()
        changes = [each["data"] for each in hooks.bodies("own") if each not in own]
        moves = [ref["after"] for each in changes for ref in each["refs"]]
        assert await t.tip() in moves
        assert len({each["to"] for each in changes}) == len(changes)

        title = '#1 "&lt;!channel&gt; &amp; more"'
        lines = [each["text"].partition(" http")[0] for each in hooks.bodies("slack")]
        assert lines == [f"{WEB}: {words} {title}" for _, words in STORY]
        assert {each.headers["X-GitHub-Event"] for each in hooks.posts("pushes")} == {"push"}
        assert len(hooks.posts("reviews")) == 4
        assert hooks.actions("side") == [("opened", 1)]


@pytest.mark.long
@pytest.mark.usefixtures("short_delays")
async def test_a_backlog_outlasts_garbage_collection_and_brings_back_no_removed_text(
    tmp_path, capsys, monkeypatch
):
    monkeypatch.setattr(outboxes, "TURN_EVENTS_MAX", 2)
    monkeypatch.setattr(outboxes, "WAITING_EVENTS_MAX", 2)
    async with watched(tmp_path, **SOON) as (t, hooks), terminal(t.site, capsys) as shell:
        await hooks.add("ci")
        hooks.refuse()
        await t.propose("topic", body="hunter2")
        heads = [await t.tip("topic"), await t.write("topic", "two", "2\n")]
        await t.rita("DELETE", await comment(t, 1, "hunter2"), status=204)
        await t.bob("PATCH", "pulls/1", {"body": "Nothing to see", "state": "closed"})
        heads.append(await t.write("topic", "while-closed", "3\n"))
        await t.bob("PATCH", "pulls/1", {"state": "open"})
        await t.land(1, "squash")
        await t.bob("DELETE", "git/refs/heads/topic", status=204)
        await until(lambda: hooks.receiver.tried)
        refused = hooks.receiver.tried[0].headers["X-GitHub-Delivery"]

        replica = await t.site.cluster[A].replica(RepositoryName.parse(WEB))
        await replica.write_out()

        def is_kept():
            folder = t.site.cluster[A].store.path(WEB)
            return b"hunter2" in git("cat-file", "--batch-all-objects", "--batch", cwd=folder)

        assert is_kept()
        assert (await shell.rest("POST", f"/repos/{WEB}/sweep", {"now": True})).ok
        await until(lambda: not replica.register.marked_packs and not is_kept(), 60, every_s=0.1)
        await t.site.restart(A)
        hooks.accept()
        await hooks.settle()

        sent = [(each["action"], each.get("pull_request")) for each in hooks.bodies("ci")]
        assert [
            (action, pull and (pull["state"], pull["head"]["sha"])) for action, pull in sent
        ] == [
            ("opened", ("open", heads[0])),
            ("synchronize", ("open", heads[1])),
            ("deleted", None),
            ("edited", ("closed", heads[1])),
            ("closed", ("closed", heads[1])),
            ("reopened", ("open", heads[2])),
            ("submitted", ("open", heads[2])),
            ("closed", ("closed", heads[2])),
        ]
        assert [pull["merged"] for action, pull in sent if action == "closed"] == [False, True]
        assert hooks.posts("ci")[0].headers["X-GitHub-Delivery"] == refused
        assert not any(b"hunter2" in each.body for each in hooks.posts("ci"))
        assert "hunter2" not in repr(await t.site.cluster[A].journal.history(WEB, 0, 1000))


@pytest.mark.long
async def test_a_refused_event_holds_up_only_its_own_request(tmp_path):
    async with watched(tmp_path) as (t, hooks):
        await hooks.add("github", events=EVENTS)
        await hooks.add("own", None, EVENTS)
        hooks.refuse(lambda posted: b"Refused" in posted.body)
        await t.propose("one")
        await comment(t, 1, "Refused")
        await t.bob("PATCH", "pulls/1", {"state": "closed"})
        await t.propose("two")
        tip = await t.write("two", "more", "1\n")
        for name in ("github", "own"):
            await until(lambda name=name: sum(tip in str(each) for each in hooks.bodies(name)) == 2)
        assert hooks.actions("github") == [("opened", 1), ("opened", 2), ("synchronize", 2)]
        # The sender records a refusal at the end of its turn, after the other events have arrived.
        await until(lambda: all(each.trouble for each in hooks.sender.backlogs.waiting(None)))
        (state, _) = await t.site.service.hooks.states(OPERATOR)
        assert state.problem == "the receiver answered 500"

        hooks.accept()
        await hooks.settle()
        assert hooks.actions("github")[3:] == [("created", 1), ("closed", 1)]
        assert len(set(map(str, hooks.bodies("own")))) == len(hooks.posts("own"))


@pytest.mark.long
async def test_a_push_to_a_stacked_request_is_announced_with_its_new_base(tmp_path):
    async with watched(tmp_path) as (t, hooks):
        await hooks.add("ci", events=["pull_request"], refs=["refs/heads/main"])
        # The refusal keeps the outbox, and with it what the sender knows of the requests.
        hooks.refuse()
        await t.propose("lower")
        await until(lambda: hooks.receiver.tried)
        await t.propose("upper", base="lower")
        await t.land(1)
        await t.bob("DELETE", "git/refs/heads/lower", status=204)
        await t.write("upper", "more", "1\n")
        hooks.accept()
        await hooks.settle()
        assert sorted(hooks.actions("ci")) == [("closed", 1), ("opened", 1), ("synchronize", 2)]
        assert {each["pull_request"]["base"]["ref"] for each in hooks.bodies("ci")} == {"main"}


@pytest.mark.long
async def test_a_push_looks_up_only_the_pull_requests_of_its_branch(tmp_path, monkeypatch):
    async with watched(tmp_path) as (t, hooks):
        await t.propose("one")
        await t.propose("two")
        await hooks.add("ci", events=["pull_request"])
        found = []
        open_on = AnnouncedPulls.open_on

        async def recorded(*arguments):
            summaries = await open_on(*arguments)
            found.extend(each.number for each in summaries)
            return summaries

        monkeypatch.setattr(AnnouncedPulls, "open_on", recorded)
        # The refusal keeps the outbox, which must then learn of the second branch too.
        hooks.refuse()
        await t.write("one", "more", "1\n")
        await until(lambda: hooks.receiver.tried)
        assert set(found) == {1}
        await t.write("two", "more", "1\n")
        hooks.accept()
        await hooks.settle()
        assert sorted(hooks.actions("ci")) == [("synchronize", 1), ("synchronize", 2)]


@pytest.mark.long
async def test_a_hook_learns_nothing_from_before_it_asked_or_after_it_lost_its_rights(
    tmp_path, monkeypatch
):
    async with watched(tmp_path) as (t, hooks):
        body = {"config": {"url": f"{TARGET}/ci", "content_type": "json"}}
        hook = (await t.ada("POST", "hooks", body, 201)).json
        await t.propose("topic")
        await comment(t, 1, "Before it asked")
        await hooks.settle()
        changed = await t.ada("PATCH", f"hooks/{hook['id']}", {"events": ["issue_comment"]})
        assert changed.json["events"] == ["issue_comment"]
        await t.ada("PATCH", f"hooks/{hook['id']}", {"events": ["issues"]}, 422)
        await t.ada("PATCH", f"hooks/{hook['id']}", {"events": ["*"]}, 422)

        record = {"url": f"{TARGET}/daves", "repos": ["*"], "by": "dave", "owned": False}
        now_ms = t.site.cluster[A].runtime.env.clock.wall_ms()
        events = {"since": now_ms, "format": "github", "unused_events": ["issue_comment"]}
        await t.site.edit({"hook:daves": record | events})
        await comment(t, 1, "Public enough")
        await hooks.settle()
        await t.site.edit({WEB: {"grants": {"dave": None}}})
        await comment(t, 1, "Not for Dave")
        await hooks.settle()

        def texts(name):
            return [each["comment"]["body"] for each in hooks.bodies(name) if "comment" in each]

        assert texts("ci") == ["Public enough", "Not for Dave"]
        assert texts("daves") == ["Public enough"]


@pytest.mark.long
async def test_a_restore_and_a_fork_announce_no_request(tmp_path, capsys):
    saved = tmp_path / "saved"
    async with watched(tmp_path / "old") as (t, _), terminal(t.site, capsys) as shell:
        await t.propose("topic")
        await comment(t, 1, "Old")
        await shell.run(f"backup {saved}")

    async with site(tmp_path / "new", hook_targets=(TARGET,)) as here:
        hooks = Hooks(here)
        await hooks.add("ci", repos=["*"])
        async with terminal(here, capsys) as shell:
            await shell.run(f"restore {saved} --trust-names")
            await shell.run(f"repo fork {WEB} acme/copy")
            change = files({"more": "1\n"}, branch="topic")
            assert (await shell.rest("POST", f"/repos/{WEB}/commits", change)).ok
        await hooks.settle()
        assert hooks.actions("ci") == [("synchronize", 1)]


@pytest.mark.long
async def test_a_recovery_announces_no_request(tmp_path, capsys):
    with capture_logs():
        async with forwarding_site(tmp_path, node_ids(5), hook_targets=(TARGET,)) as here:
            token = (await here.account("root", admin=True)).token
            await OperatorTerminal(here, A, token, capsys).run(f"repo create {WEB}")
            outsider, (*dead, survivor) = await here.places(WEB)
            api = Api(here, survivor, token)
            await api("POST", f"/repos/{WEB}/commits", files({"text": "1\n"}, branch="main"))
            await propose(here, token, survivor)
            hooks = Hooks(here)
            await hooks.add("ci", events=["pull_request"])
            await switch_off(here, dead)
            shell = OperatorTerminal(here, outsider, token, capsys)
            for node in dead:
                await shell.run(f"node drain {node}")
            await shell.run(f"repo recover {WEB} --accept-loss")

            await api("PATCH", "pulls/1", {"state": "closed"})
            await until(lambda: ("closed", 1) in hooks.actions("ci"), 60, every_s=0.05)
            assert set(hooks.actions("ci")) == {("closed", 1)}


async def test_the_command_and_the_form_choose_events(tmp_path, capsys, monkeypatch):
    async with site(tmp_path, hook_targets=(TARGET,)) as here, terminal(here, capsys) as shell:
        add = f"hook add ci {TARGET} --repos '*'"
        assert "choose among push" in (await shell.run(f"{add} --events pulls", code=2)).err
        await shell.run(f"{add} --format slack --events issue_comment,push --events pull_request")
        assert "(slack; push, pull_request, issue_comment)" in (await shell.run("hook list")).out

        ada = await here.account("ada", admin=True)
        form = {"do": "add", "name": "web", "url": TARGET, "repos": "*", "format": "github"}
        form |= {"events": "chosen", "token": ada.token}
        unchosen = await ada.post("/-/admin/webhooks", form)
        assert b"choose one or more of these events" in unchosen.body
        assert b" checked" not in unchosen.body
        assert (await ada.post("/-/admin/webhooks", form | {"pull_request": "yes"})).status == 201
        assert "github · pull_request ·" in await ada.reads("/-/admin/webhooks")
        listed = json.loads((await shell.run("hook list --json")).out)
        assert listed[1]["events"] == ["pull_request"]


@pytest.mark.long
async def test_hooks_learn_why_an_entry_has_left_the_queue(tmp_path):
    async with watched(tmp_path) as (t, hooks):
        await t.protect(**STRICT)
        queue = Queue(t)
        number = await queue.ready("topic")
        await hooks.add("github", events=["pull_request"])
        await hooks.add("own", None, ["pull_request"])
        await queue.ask(number)
        candidate = await queue.candidate(number)
        await hooks.settle()
        await queue.report(candidate.commit, "failure")
        await queue.ended(number)
        await hooks.settle()

        for posted in hooks.posts("github"):
            parse("pull_request", posted.body)
        actions = [action for action, _ in hooks.actions("github")]
        assert actions == ["auto_merge_enabled", "enqueued", "dequeued", "auto_merge_disabled"]
        enabled, _, dequeued, disabled = hooks.bodies("github")
        assert enabled["pull_request"]["auto_merge"]["merge_method"] == "squash"
        assert dequeued["reason"] == "CI_FAILURE"
        assert disabled["reason"] == "the candidate failed a required status"
        assert disabled["pull_request"]["auto_merge"] is None
        reasons = [each["data"].get("reason") for each in hooks.bodies("own")]
        assert reasons == [None, None, "failed", "failed"]
