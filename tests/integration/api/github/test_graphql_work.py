"""What GraphQL does when a query asks for too much, or a voter's response breaks off."""

from api.github.graphql import pulls, work
from tests.support.github import WEB, Api
from tests.support.in_process.forwarding import forwarding_site
from tests.support.pulls import propose, team, text


async def first_error(api, query):
    return (await api("POST", "/api/graphql", {"query": query})).json["errors"][0]["message"]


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
