"""The forms of pull requests never lose a text, and write only once."""

import asyncio
from dataclasses import replace
from html.parser import HTMLParser

import pytest

from node.protocol.consensus.outcome import OutcomeKind
from tests.integration.api.web.pull_helpers import PULL, browser, comments
from tests.support.github import WEB, Api
from tests.support.in_process.forwarding import forwarding_site
from tests.support.in_process.runtime import A, B, C
from tests.support.in_process.site import Visitor, words
from tests.support.pulls import propose, team

pytestmark = pytest.mark.usefixtures("unpaced_queries")

TEXT = '\r\nFirst </textarea><script>"&amp;\r\n\r\n\tü \u202e 😀 '
COMMENT = {"do": "comment", "key": "1", "body": TEXT}


class _Form(HTMLParser):
    def __init__(self):
        super().__init__()
        self.fields = {}
        self.text = None

    def handle_starttag(self, tag, attrs):
        given = dict(attrs)
        if tag == "input":
            self.fields[given["name"]] = given["value"]
        self.text = given["name"] if tag == "textarea" else None

    def handle_data(self, data):
        if self.text:
            self.fields[self.text] = data.removeprefix("\n").replace("\n", "\r\n")
            self.text = None


def given_back(answer):
    """Returns what a browser sends if the user chooses "Send again"."""
    form = _Form()
    form.feed(answer.body.decode().partition("<main")[2].partition("</main>")[0])
    return form.fields


@pytest.fixture
async def t(tmp_path):
    async with team(tmp_path) as made:
        await made.propose("topic")
        yield made


@pytest.mark.long
async def test_a_form_that_reaches_three_nodes_is_written_once(tmp_path):
    async with team(tmp_path, (A, B, C)) as t:
        await t.branch("topic")
        await t.write("topic", "new", "1\n")
        bobs = [await browser(t, "bob", node) for node in (A, B, C)]

        async def everywhere(path, fields):
            answers = await asyncio.gather(*(each.post(path, fields) for each in bobs))
            assert [each.status for each in answers] == [303] * 3, words(answers[0])
            assert len({each.headers["location"] for each in answers}) == 1

        opening = {"do": "open", "key": "1", "title": "New", "base": "main"}
        await everywhere(f"/{WEB}/pull/new/topic", opening)
        await everywhere(PULL, COMMENT)
        assert await comments(t.ada) == [TEXT.replace("\r\n", "\n")]

        # Another text from the same page, the same text again on request, and another author.
        await everywhere(PULL, COMMENT | {"body": "+1"})
        await everywhere(PULL, COMMENT | {"body": "+1", "key": "2", "again": "yes"})
        await (await browser(t, "rita")).post(PULL, COMMENT | {"body": "+1"})
        assert (await comments(t.ada))[1:] == ["+1"] * 3

        await t.bob("PATCH", "pulls/1", {"state": "closed"})
        await everywhere(f"/{WEB}/pull/new/topic", opening)
        assert [each["state"] for each in await t.ada.get("pulls?state=all")] == ["closed"]


async def test_a_text_comes_back_after_an_expired_session_or_a_refusal(t):
    stranger = t.site.stranger()
    expired = await stranger.post(PULL, COMMENT)
    assert expired.status == 401
    assert "sign in, using a new tab" in words(expired)
    assert given_back(expired) == COMMENT
    absent = await stranger.post("/acme/www/pull/1", COMMENT)
    assert absent.body.replace(b"/acme/www/", b"/acme/web/") == expired.body

    rita = await browser(t, "rita")
    await t.site.edit({WEB: {"archived": True}})
    refused = await rita.post(PULL, COMMENT)
    assert refused.status == 403
    assert "archived" in words(refused)
    assert TEXT.replace("\r\n", "\n").encode()[:6] in refused.body
    await t.site.edit({WEB: {"archived": False}})

    written = await rita.post(PULL, given_back(expired) | {"draft": "c0ffee"})
    assert written.headers["set-cookie"].startswith("gitquorum-written=c0ffee;")
    assert len(await comments(t.ada)) == 1


async def test_a_large_review_comes_back_whole_and_a_foreign_form_does_not(t):
    review = {"do": "review", "key": "1"} | {f"body-{at}": "ü" * 3000 for at in range(100)}
    assert given_back(await t.site.stranger().post(f"{PULL}/files", review)) == review

    bob = await browser(t, "bob")
    for origin in ("http://127.0.0.1:9", None):
        foreign = await bob.post(PULL, COMMENT, origin)
        assert (foreign.status, given_back(foreign)) == (403, {})
    assert (await bob.post(PULL, COMMENT | {"body": "x" * 2**21})).status == 413
    assert await comments(t.ada) == []


@pytest.mark.parametrize("has_landed", [True, False])
async def test_a_form_is_written_once_after_an_unknown_outcome(t, monkeypatch, has_landed):
    bob = await browser(t, "bob")
    metadata = t.site.service.metadata
    submit = metadata.submit
    outcomes = []

    async def kept(*arguments, **options):
        outcomes.append(await submit(*arguments, **options))
        return outcomes[-1]

    async def unknown(*arguments, **options):
        if has_landed:
            await kept(*arguments, **options)
        return replace(outcomes[-1], kind=OutcomeKind.UNKNOWN)

    with monkeypatch.context() as patch:
        patch.setattr(metadata, "submit", kept)
        await bob.post(PULL, COMMENT | {"body": "Earlier."})
        patch.setattr(metadata, "submit", unknown)
        answer = await bob.post(PULL, COMMENT)
    assert answer.status == 202
    assert len(await comments(t.ada)) == 1 + has_landed
    assert (await bob.post(PULL, given_back(answer))).status == 303
    assert len(await comments(t.ada)) == 2


@pytest.mark.long
async def test_a_form_outlasts_the_node_to_which_it_was_forwarded(tmp_path):
    async with forwarding_site(tmp_path) as site:
        ada = await site.account("ada")
        await site.edit({"acme": {"kind": "group", "members": {"ada": "admin"}}})
        await site.create(WEB, {"README.md": "hello\n"})
        outsider, (first, *others) = await site.places(WEB)
        await propose(site, ada.token, first)

        async def dying(app, scope, receive, send):
            async def sending(message):
                if message.get("status") == 303:
                    site.cuts[first].set()
                    await asyncio.Future()
                await send(message)

            await app(scope, receive, sending)

        site.faults[first] = dying
        visitor = Visitor(site.apps[outsider], ada.cookie)
        fields = COMMENT | {"body": "ü" * 20_000}
        answer = await visitor.post(PULL, fields)
        assert site.cuts[first].is_set()
        if answer.status != 303:
            assert given_back(answer) == fields, words(answer)[:300]
            assert (await visitor.post(PULL, fields)).status == 303
        assert await comments(Api(site, others[0], ada.token)) == [fields["body"]]
