"""What GraphQL does when a query asks for too much, or a voter's response breaks off."""

import asyncio
import itertools
from types import SimpleNamespace

import pytest
from graphql import Source

from api.github.graphql import pulls, work
from api.github.graphql.documents import ERRORS_MAX
from node.common import pacing
from node.service.pulls.reads import PullReader
from tests.support.costly_queries import LONG_TEXT, copies
from tests.support.github import WEB, Api
from tests.support.in_process.forwarding import forwarding_site
from tests.support.pulls import propose, team, text


async def first_error(api, query):
    return (await api("POST", "/api/graphql", {"query": query})).json["errors"][0]["message"]


def on_web(fields):
    return f'{{repository(owner:"acme",name:"web"){{{fields}}}}}'


def repeated(fields):
    """Selects fields of the repository twenty times, with one lookup."""
    pull = f"pullRequest(number:1){{{copies('baseRepository{...F}', 20)}}}"
    return f"{on_web(pull)} fragment F on Repository{{{fields}}}"


@pytest.fixture
async def t(tmp_path):
    async with team(tmp_path) as made:
        await made.propose("topic", body=LONG_TEXT[:1000])
        yield made


async def test_a_query_ends_at_its_first_excess(t, monkeypatch):
    monkeypatch.setattr(work, "FIELDS_MAX", 100)
    spent = []
    spend = work.Work.spend

    def counted(self, fields=0, **more):
        spent.append(fields)
        spend(self, fields=fields, **more)

    monkeypatch.setattr(work.Work, "spend", counted)
    for field in ("name", "__typename", "pullRequest(number:1){id}", "pullRequest(number:9){id}"):
        spent.clear()
        answer = await t.rita("POST", "/api/graphql", {"query": repeated(copies(field, 40))})
        (error,) = answer.json["errors"]
        assert "more than 100 fields" in error["message"]
        assert answer.json["data"] is None
        assert sum(spent) == 101


async def test_only_the_errors_that_are_shown_are_located(t, monkeypatch):
    located = []
    locate = Source.get_location
    monkeypatch.setattr(Source, "get_location", lambda *at: located.append(at) or locate(*at))
    nullable = copies("pullRequest(number:9){id}", 20)
    required = "pullRequests(first:101){totalCount}"
    for fields in (nullable, required):
        located.clear()
        answer = (await t.rita("POST", "/api/graphql", {"query": repeated(fields)})).json
        assert len(answer["errors"]) == len(located) == ERRORS_MAX
        copied = answer["data"]["repository"]["pullRequest"]
        assert copied["a19"] == copied["a0"]


async def test_the_limit_on_bytes_holds_for_what_is_sent(t, monkeypatch):
    monkeypatch.setattr(work, "BYTES_MAX", 100_000)
    allowed = on_web(f"pullRequest(number:1){{{copies('body', 10)}}}")
    assert "errors" not in (await t.rita("POST", "/api/graphql", {"query": allowed})).json
    escaped = on_web(f"pullRequest(number:1){{{copies('body', 20)}}}")
    assert "100000 bytes" in await first_error(t.rita, escaped)
    assert "100000 bytes" in await first_error(t.rita, repeated(f"{'a' * 6000}:isPrivate"))


async def test_the_limit_on_time_ends_a_read_that_is_running(t, monkeypatch):
    monkeypatch.setattr(work, "TIMEOUT_S", 0.5)
    monkeypatch.setattr(PullReader, "get", lambda *_: asyncio.Event().wait())
    assert "more than 0.5 s" in await first_error(t.rita, on_web("pullRequest(number:1){id}"))


async def test_an_excess_keeps_the_results_of_earlier_mutations_and_runs_no_later_one(
    t, monkeypatch
):
    monkeypatch.setattr(work, "FIELDS_MAX", 30)
    identifier = (await t.rita.get("pulls/1"))["node_id"]
    add = f'addComment(input:{{subjectId:"{identifier}",body:"Hi"}})'
    small = f"{add}{{__typename}}"
    query = f"mutation{{a:{small} b:{add}{{{copies('__typename', 30)}}} c:{small}}}"
    answer = (await t.rita("POST", "/api/graphql", {"query": query})).json
    assert answer["data"] == {"a": {"__typename": "AddCommentPayload"}, "b": None}
    assert answer["errors"][0]["message"].endswith("The mutation b has already written.")
    assert len(await t.rita.get("issues/1/comments")) == 2


async def test_a_query_lets_others_run_and_is_charged_even_if_it_is_refused(t, monkeypatch):
    charges = []
    monkeypatch.setattr(work, "SLICE_S", 0)
    monkeypatch.setattr(work, "time", SimpleNamespace(process_time=itertools.count().__next__))
    monkeypatch.setattr(pacing.Pacing, "charge", lambda _, *charge: charges.append(charge))
    await t.rita("POST", "/api/graphql", {"query": f"{{{copies('__typename', 50)}}}"})
    assert len(charges) > 50
    charges.clear()
    assert "Cannot query" in await first_error(t.rita, "{unknown}")
    assert charges == [("rita", 1), ("rita", 1)]


async def test_a_client_waits_only_beyond_its_own_credit(monkeypatch):
    clock = SimpleNamespace(time=lambda: 100.0)
    monkeypatch.setattr(pacing, "asyncio", SimpleNamespace(get_running_loop=lambda: clock))
    paced = pacing.Pacing(share=0.25, credit_s=0.25)

    def wait_after_work(client):
        paced.charge(client, 0.25)
        return paced.wait_s(client)

    assert wait_after_work("rita") == 0
    assert wait_after_work("rita") == 0.75
    assert wait_after_work("bob") == 0
    clock.time = lambda: 102.0
    assert wait_after_work("rita") == 0


async def test_the_requests_of_a_page_count_even_if_none_is_selected(tmp_path, monkeypatch):
    async with team(tmp_path) as t:
        await t.propose("topic")
        for number in range(9):
            await t.branch(f"copy{number}", "topic")
            await t.open(f"copy{number}")

        built = []
        convert = pulls.pull
        monkeypatch.setattr(pulls, "pull", lambda shown: built.append(shown) or convert(shown))
        monkeypatch.setattr(work, "FIELDS_MAX", 600)
        nested = "pullRequests{nodes{repository{" * 2 + "pullRequests{totalCount}" + "}}}" * 2
        query = f'{{repository(owner:"acme",name:"web"){{{nested}}}}}'
        assert "more than 600 fields" in await first_error(t.rita, query)
        assert 100 < len(built) <= 600


@pytest.mark.long
async def test_a_mutation_whose_response_breaks_off_says_that_it_may_have_been_written(tmp_path):
    async with forwarding_site(tmp_path) as here:
        token = (await here.account("bob")).token
        await here.create(WEB, {"text": text()}, grants={"bob": "write"})
        outsider, voters = await here.places(WEB)
        await propose(here, token, voters[0])
        direct = Api(here, voters[0], token)
        identifier = (await direct.get("pulls/1"))["node_id"]

        async def break_off(app, scope, receive, send):
            async def shortened(message):
                if message["type"] == "http.response.body":
                    message = message | {"body": message["body"][:5], "more_body": True}
                await send(message)

            await app(scope, receive, shortened)

        here.faults = dict.fromkeys(voters, break_off)
        query = (
            f'mutation{{addComment(input:{{subjectId:"{identifier}",body:"Hi"}}){{__typename}}}}'
        )
        message = await first_error(Api(here, outsider, token), query)
        assert (
            "did not finish its response. The request may or may not have taken effect" in message
        )
        assert len(await direct.get("issues/1/comments")) == 1
