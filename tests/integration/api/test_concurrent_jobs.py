"""The jobs of one pipeline get their tokens and report their statuses without racing each other."""

import asyncio
from collections import Counter
from itertools import cycle

import pytest
from starlette.responses import Response

from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.metadata_refs import STATUSES_PREFIX
from node.service.write.races import Races
from node.service.write.writes import Writes
from tests.support.github import WEB, Api
from tests.support.in_process.forwarding import NODES, forwarding_site
from tests.support.waiting import until

JOBS = 40


@pytest.fixture
def outcomes(monkeypatch):
    """Counts the outcomes of the attempts to write, on all nodes."""
    counts = Counter()
    submit = Writes.submit

    async def counted(self, write):
        outcome = await submit(self, write)
        counts[outcome.kind] += 1
        return outcome

    monkeypatch.setattr(Writes, "submit", counted)
    return counts


async def new_token(api, name):
    wish = {"for": WEB, "name": name, "minutes": 15}
    return (await api("POST", "/tokens", wish, 201)).json["token"]


async def report(api, commit, context, status=201):
    await api("POST", f"statuses/{commit}", {"state": "success", "context": context}, status)


async def reporters(api, commit):
    listed = await api.get(f"statuses/{commit}?per_page=100")
    return sorted((each["context"], each["creator"]["login"]) for each in listed)


@pytest.mark.long
@pytest.mark.parametrize("node_count", [1, 3])
async def test_forty_jobs_take_turns(tmp_path, outcomes, unpaced_queries, node_count):
    rejected_max = 0 if node_count == 1 else JOBS // 2
    async with forwarding_site(tmp_path) as site:
        admins = [(await site.account("acme", token=f"ci-{n}")).token for n in range(10)]
        commit = await site.create(WEB, {"a": "1"})
        _, voters = await site.places(WEB)
        jobs = {f"job-{number}": voters[number % node_count] for number in range(JOBS)}

        outcomes.clear()
        tokens = await asyncio.gather(
            *(
                new_token(Api(site, node, admin), name)
                for (name, node), admin in zip(jobs.items(), cycle(admins))
            )
        )
        assert outcomes[OutcomeKind.REJECTED] <= rejected_max

        outcomes.clear()
        await asyncio.gather(
            *(
                report(Api(site, node, token), commit, name)
                for (name, node), token in zip(jobs.items(), tokens, strict=True)
            )
        )
        assert outcomes[OutcomeKind.REJECTED] <= rejected_max
        assert bool(site.forwarded) == (node_count > 1)
        expected = sorted((name, f"{WEB}/{name}") for name in jobs)
        assert await reporters(Api(site, token=admins[0]), commit) == expected


@pytest.mark.long
async def test_a_node_writes_by_itself_if_the_first_voter_does_not_accept(tmp_path, monkeypatch):
    monkeypatch.setattr(Races, "keeps_losing", lambda *_: True)
    async with forwarding_site(tmp_path) as site:
        admin = (await site.account("acme")).token
        commit = await site.create(WEB, {"a": "1"})
        site.faults = dict.fromkeys(NODES, lambda _, *request: Response(status_code=421)(*request))
        tokens = {node: await new_token(Api(site, node, admin), node) for node in NODES}
        assert site.forwarded

        site.forwarded.clear()
        _, voters = await site.places(WEB)
        for node in voters:
            await report(Api(site, node, tokens[node]), commit, node)
        assert site.forwarded
        expected = sorted((node, f"{WEB}/{node}") for node in voters)
        assert await reporters(Api(site, voters[0], admin), commit) == expected


async def test_a_token_that_is_revoked_while_it_waits_fails_alone(tmp_path):
    async with forwarding_site(tmp_path) as site:
        admin = Api(site, token=(await site.account("acme")).token)
        commit = await site.create(WEB, {"a": "1"})
        _, (voter, *_) = await site.places(WEB)
        revoked = Api(site, voter, await new_token(admin, "revoked"))
        valid = Api(site, voter, await new_token(admin, "valid"))
        turns = site.cluster[voter].service.metadata._ref_turns
        async with asyncio.TaskGroup() as jobs, turns.turn((WEB, STATUSES_PREFIX + commit[:2])):
            jobs.create_task(report(revoked, commit, "revoked", 401))
            jobs.create_task(report(valid, commit, "valid"))
            await until(lambda: turns.load.waiting == 2)
            await site.edit({WEB: {"tokens": {"revoked": None}}})
        assert await reporters(admin, commit) == [("valid", f"{WEB}/valid")]
