"""Mail about pull requests, from nodes in this process to a real SMTP server."""

import pytest
from structlog.testing import capture_logs

from node.protocol.model.names import RepositoryName
from node.records.catalog.restoration import Restoration
from node.records.pulls import muting
from node.service.delivery.mail import delivery
from node.service.delivery.mail.hook import MAIL
from tests.integration.service.delivery.post import mailing, say, shorten_pauses
from tests.support.fakes.mail import text_of
from tests.support.github import WEB
from tests.support.in_process.runtime import OPERATOR, A, B, C
from tests.support.in_process.terminal import terminal
from tests.support.merge_queue import STRICT, Queue
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("unpaced_queries")]

WITHOUT_MAIL = {"smtp_url": None, "mail_from": None}


@pytest.fixture(autouse=True)
def _short_pauses(monkeypatch):
    shorten_pauses(monkeypatch)


async def report(t, commit, state, context="ci"):
    await t.dave("POST", f"statuses/{commit}", {"context": context, "state": state}, 201)


@pytest.mark.long
async def test_each_event_tells_the_people_of_the_table_once(tmp_path, capsys):
    async with mailing(tmp_path) as (t, post):
        await t.protect(approvals=1, statuses=["ci", "lint"])
        await t.propose("topic", body="For @rita and @eve")
        await t.bob("POST", "pulls/1/requested_reviewers", {"reviewers": ["carol"]}, 201)
        assert await post.news() == {
            "carol": [f"bob asked you to review {WEB}#1."],
            "rita": [f"bob opened {WEB}#1, and mentioned you."],
        }
        assert len({each["References"] for each in post.last}) == 1

        on_lines = [{"path": "topic", "line": 1, "body": each} for each in ("Why?", "@bob, how?")]
        veto = await t.review(1, "REQUEST_CHANGES", comments=on_lines)
        assert await post.news() == {"bob": [f"carol requested changes to {WEB}#1."]}
        (mail,) = post.last
        assert "> Read it.\n\nOn topic, line 1:\n> Why?\n\nOn topic, line 1:\n" in text_of(mail)
        assert f"/{WEB}/pull/1#pullrequestreview-{veto['id']}\n" in text_of(mail)

        await t.bob("POST", f"pulls/1/comments/{veto['id'] + 1}/replies", {"body": "So."}, 201)
        await t.write("topic", "topic", "2\n")
        head = await t.write("topic", "topic", "3\n")
        replied, pushed = (await post.news()).pop("carol")
        assert replied == f"bob replied on {WEB}#1."
        assert pushed.endswith("after you requested changes.")

        await report(t, head, "failure", "optional")
        await report(t, head, "failure")
        failed = f"The required status ci has failed on {WEB}#1, at {head[:7]}."
        assert await post.news() == {"bob": [failed]}
        await report(t, head, "failure", "lint")
        for context in ("ci", "lint"):
            await report(t, head, "success", context)
        await t.review(1)
        await t.ada("PUT", "pulls/1/merge", {})
        assert await post.news() == {
            "bob": [f"carol approved {WEB}#1.", f"ada merged {WEB}#1 into main."]
        }

        forked = RepositoryName.parse("bob/fork")
        service = t.site.service
        await service.forks.fork(RepositoryName.parse(WEB), forked, by=OPERATOR, key=None)
        assert await post.news() == {}
        assert not post.senders[0].backlogs.get(MAIL)

        async with terminal(t.site, capsys) as shell:
            assert "accepted" in (await shell.run("mail test ada@example.org")).out
            await shell.run("mail test ada@example.org", token=t.tokens["ada"], code=1)
            await shell.run("mail test ada", code=2)
            post.sink.refusals["ada@example.org"] = "550 5.1.1 Who?"
            assert "Who?" in (await shell.run("mail test ada@example.org", code=1)).err
        assert [each["Subject"] for each in post.sink.mails] == ["A test mail from gitquorum"]


@pytest.mark.long
async def test_a_group_is_asked_and_an_automatic_merge_reports_its_end(tmp_path):
    async with mailing(tmp_path) as (t, post):
        members = dict.fromkeys(("bob", "carol", "dave", "rita"), "read")
        await t.site.edit({"leads": {"kind": "group", "members": members}})
        await t.site.edit({WEB: {"grants": {"leads": "write"}}})
        await t.propose("topic")
        queue = Queue(t)
        await t.site.edit({"rita": {"muted": [muting.key_of(await queue.pull(1))]}})
        await t.bob("POST", "pulls/1/requested_reviewers", {"team_reviewers": ["leads"]}, 201)
        asked = [f"bob asked your group leads to review {WEB}#1."]
        assert await post.news() == {"carol": asked, "dave": asked}

        await queue.ask(1, who="dave")
        await queue.ask(1, "merge", who="dave")
        await queue.cancel(1, who="ada")
        ended = [f"The automatic merge of {WEB}#1 has ended, because ada cancelled it."]
        assert await post.news() == {"bob": ended, "dave": ended}

        await queue.ask(1)
        await t.review(1)
        await queue.landed(1)
        assert (await post.news())["bob"][1:] == [
            f"{WEB}#1 was merged into main, as bob had asked."
        ]


@pytest.mark.long
async def test_the_mail_about_a_failed_candidate_has_its_status(tmp_path):
    async with mailing(tmp_path) as (t, post):
        await t.protect(**STRICT)
        queue = Queue(t)
        await queue.ask(await queue.ready("topic"))
        commit = (await queue.candidate(1)).commit
        await post.news()
        await queue.report(commit, "failure", context="optional")
        await queue.report(commit, "failure", description="3 tests", target_url="https://ci/7")
        await queue.ended(1)
        assert (await post.news()).keys() == {"bob"}
        (mail,) = post.last
        assert f"> ci has failed at {commit[:7]}.\n> 3 tests\n> https://ci/7\n" in text_of(mail)
        assert "optional" not in text_of(mail)


@pytest.mark.long
async def test_rights_choices_and_texts_count_as_they_are_when_a_mail_is_sent(
    tmp_path, monkeypatch
):
    async with mailing(tmp_path) as (t, post):
        await t.propose("topic")
        post.sink.stop()
        await say(t.bob, "@ada @carol @rita")
        edited = await say(t.bob, "@dave, the password is hunter2")
        deleted = await say(t.carol, "So is mine")
        await until(post.senders[0].mail_trouble)
        await until(lambda: post.readings()["mail_oldest_seconds",] > 0.3, every_s=0.02)
        problem = t.site.service.status.state().mail_problem
        assert problem.startswith(f"{A}: the connection to the mail server")
        assert post.readings()["mail_configured",] == 1
        assert post.readings()["hook_oldest_seconds",] == 0

        await t.bob("PATCH", edited, {"body": "@dave, never mind"})
        await t.carol("DELETE", deleted, status=204)
        changes = {"ada": {"mail_off": True}, WEB: {"grants": {"rita": None}}}
        await t.site.edit(changes)
        post.sink.start()
        assert (await post.news()).keys() == {"carol", "dave"}
        assert not any("hunter2" in text_of(each) for each in post.last)

        await t.propose("other")
        post.sink.refusals["bob@example.org"] = "452 4.2.2 The mailbox is full"
        await say(t.carol, "Ping", 2)
        await until(lambda: post.senders[0].mail_trouble().endswith("452 4.2.2"))
        monkeypatch.setattr(delivery, "KEPT_MS", 0)
        assert await post.news() == {}
        assert post.readings()["mails_total", "dropped"] == 1


@pytest.mark.long
async def test_a_bad_address_holds_up_no_other_and_makes_no_other_node_repeat_mail(tmp_path):
    async with mailing(tmp_path, (A, B, C)) as (t, post):
        sink = post.sink
        sink.refusals["ada@example.org"] = "550 5.1.1 No such user"
        sink.refusals["carol@example.org"] = "452 4.2.2 The mailbox is full"
        await t.propose("topic")
        with capture_logs() as logs:
            await say(t.bob, "@ada @carol @dave")
            await until(lambda: sink.to("dave") and "carol@example.org" in sink.tried)
            await say(t.bob, "@carol @dave, again")
            await until(lambda: len(sink.to("dave")) == 2)
        assert [each["account"] for each in logs if each["event"] == "mail dropped"] == ["ada"]
        assert "@example.org" not in str(logs)

        # The sender loses its settings, so another voter takes over.
        (first,) = (n for n in (A, B, C) if post.readings(n)["mails_total", "ok"])
        attempts = sink.tried.count("carol@example.org")
        await until(lambda: sink.tried.count("carol@example.org") > attempts + 1, every_s=0.02)
        await post.restart(first, **WITHOUT_MAIL)
        confirmations = iter([False])
        sink.confirms = lambda mail: next(confirmations, True)
        del sink.refusals["carol@example.org"]
        await post.settle()
        assert post.is_on
        assert len(sink.to("dave")) == 2
        assert sink.tried.count("ada@example.org") == 1
        unconfirmed, repeated, later = (each["Message-ID"] for each in sink.to("carol"))
        assert unconfirmed == repeated != later


async def test_turning_mail_off_and_on_again_sends_nothing_about_the_pause(tmp_path):
    async with mailing(tmp_path) as (t, post):
        await t.propose("topic")
        await say(t.rita, "Before")
        assert list(await post.news()) == ["bob"]

        await post.restart(A, **WITHOUT_MAIL)
        await until(lambda: not post.is_on)
        await say(t.rita, "During")
        await post.restart(A)
        await say(t.rita, "After")
        await until(lambda: post.is_on)
        await post.news()
        assert [text_of(each).split("\n")[2] for each in post.last] == ["> After"]


@pytest.mark.long
async def test_a_restored_cluster_sends_nothing_until_it_takes_over(tmp_path, capsys):
    async with mailing(tmp_path) as (t, post), terminal(t.site, capsys) as shell:
        await t.propose("topic")
        # A plain restore records this in a cluster whose own settings have turned mail on.
        await t.site.service.restorations.begin(Restoration("other", backup=1), by=OPERATOR)
        await say(t.rita, "A rehearsal")
        assert "take-over" in (await shell.run("mail test ada@example.org", code=1)).err
        await until(lambda: not post.is_on)

        await shell.run("take-over")
        await until(lambda: post.is_on)
        await say(t.rita, "In earnest")
        await post.news()
        assert [text_of(each).split("\n")[2] for each in post.last] == ["> In earnest"]
