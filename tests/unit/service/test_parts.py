"""Long lists of members, grants and tokens on a running cluster: parallel requests, races, renames,
the trash and history."""

import asyncio
from collections import Counter

import pytest

from node.cli.diagnose.audit.rights import Rights
from node.common.ports.errors import Busy
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.names import RepositoryName
from node.records.access.credentials.tokens import sha256_of
from node.records.access.edit import TokenExists
from node.records.access.entries import PART_PREFIX
from node.records.access.log import concerns
from node.records.access.records import ACCESS_REPOSITORY, RecordRefused, for_logs
from node.records.access.rules import AccessRefused, Credential, Right, Ruling
from node.service.read.reads import Consistency
from node.service.records import access_edits, part_removal
from node.service.records.access_edits import TokenRequest
from tests.support.in_process.runtime import OPERATOR, A, B, C, simulated
from tests.unit.service.delivery.hook_cluster import ADA, BOB, EVE, HookCluster

WEB = "bob/web"
PEOPLE = [f"p{number}" for number in range(110)]


def job(name, holder=WEB, may=None):
    return TokenRequest(holder, name, may, None, False, minutes=60)


async def crowded(world):
    """Gives bob/web so many grants and tokens that both are stored in parts. eve is among its
    admins."""
    await world.make(WEB)
    tokens = {name: {"sha256": sha256_of(name)} for name in PEOPLE}
    grants = dict.fromkeys(PEOPLE, "read") | {"eve": "admin"}
    await world.edit(
        {name: {"kind": "user"} for name in PEOPLE} | {WEB: {"grants": grants, "tokens": tokens}}
    )


async def may_push(world, by, name):
    access = world.service.access
    await access.refresh()
    return (
        await access.decide(by, Right.WRITE, await resolved(world, name))
    ).answer is Ruling.ALLOWED


async def resolved(world, name):
    return await world.service.access.resolve(RepositoryName.parse(name), ADA)


async def entries_left(world):
    await asyncio.sleep(2 * part_removal.IDLE_S)
    return sum(tag.startswith(PART_PREFIX) for tag in world.service.access.refs)


@pytest.mark.slow
@simulated
async def test_500_parallel_requests_for_tokens_through_all_nodes_succeed_in_few_writes():
    async with HookCluster() as world:
        await world.make(WEB)
        made = await asyncio.gather(
            *(
                world[(A, B, C)[n % 3]].service.edits.create_token(BOB, job(f"j{n}"))
                for n in range(500)
            )
        )
        assert {each.outcome.kind for each in made} == {OutcomeKind.COMMITTED}
        assert len({each.outcome.position for each in made}) <= 15
        await world.service.access.refresh()
        held = [world.service.access.state.token(sha256_of(each.secret)) for each in made]
        assert [(each.holder, each.name) for each in held] == [(WEB, f"j{n}") for n in range(500)]


@simulated
async def test_a_refused_or_cancelled_request_for_a_token_does_not_affect_the_others():
    async with HookCluster() as world:
        await world.make(WEB)
        wishes = [
            job("gone"),
            job("a"),
            job("a"),
            job("bad name"),
            TokenRequest(WEB, "wide", "all", None, False),
            job("b"),
        ]
        tasks = [
            asyncio.create_task(world.service.edits.create_token(BOB, each)) for each in wishes
        ]
        await asyncio.sleep(0.0001)
        assert tasks[0].cancel()
        results = await asyncio.gather(*tasks[1:], return_exceptions=True)
        made = access_edits.NewToken
        assert [*map(type, results)] == [made, TokenExists, RecordRefused, RecordRefused, made]
        assert await may_push(world, Credential.of(results[-1].secret), WEB)


@pytest.mark.slow
@simulated
async def test_a_flood_of_requests_for_tokens_cannot_delay_or_outlive_a_revocation(monkeypatch):
    monkeypatch.setattr(access_edits, "WAITING_TOKENS_MAX", 60)
    async with HookCluster() as world:
        await crowded(world)
        answers = Counter()
        versions = []

        async def flood(number):
            for again in range(1000):
                try:
                    made = await world[(A, B)[number % 2]].service.edits.create_token(
                        EVE, job(f"j{number}-{again}")
                    )
                    versions.append(made.outcome.position.version if made.outcome.position else 0)
                except Busy:
                    answers["busy"] += 1
                    await asyncio.sleep(0.05)
                except AccessRefused:
                    return

        floods = asyncio.gather(*map(flood, range(130)))
        while not versions:  # noqa: ASYNC110
            await asyncio.sleep(0.001)
        before = max(versions)
        revocation = await world[A].service.edits.edit(BOB, {WEB: {"grants": {"eve": None}}})
        await floods
        assert answers["busy"]
        assert max(versions) < revocation.position.version <= before + access_edits.WAITING_MAX


@pytest.mark.slow
@simulated
async def test_parts_follow_their_repository_and_are_removed_with_it(monkeypatch):
    monkeypatch.setattr(part_removal, "IDLE_S", 2)
    async with HookCluster() as world:
        await crowded(world)
        names = world.service.names
        token = Credential.of("p5")
        await names.rename(await resolved(world, WEB), RepositoryName.parse("bob/shop"), by=BOB)
        await world.make(WEB)
        assert [
            await may_push(world, by, name) for name in ("bob/shop", WEB) for by in (EVE, token)
        ] == [1, 1, 0, 0]

        shop = await resolved(world, "bob/shop")
        await names.delete(shop, by=BOB, key=None)
        assert await entries_left(world) == 221
        assert world.service.access.state.token(token.sha256) is None
        with pytest.raises(RecordRefused, match="same secret"):
            await world.edit({WEB: {"tokens": {"copy": {"sha256": token.sha256}}}})
        await names.undelete(shop.key, None, by=BOB)
        assert [await may_push(world, by, "bob/shop") for by in (EVE, token)] == [True, True]

        await world.edit({"bob/shop": {"tokens": None}})
        assert not await may_push(world, token, "bob/shop")
        assert await entries_left(world) == 111
        await names.rename(
            await resolved(world, "bob/shop"), RepositoryName.parse("ada/shop"), by=ADA
        )
        assert not await may_push(world, EVE, "ada/shop")
        assert await entries_left(world) == 0


@simulated
async def test_the_log_shows_the_changed_entries_and_the_audit_reads_all_entries():
    async with HookCluster() as world:
        await crowded(world)
        await world.edit({WEB: {"grants": {"p1": None, "p2": "write"}}})
        await world.edit({WEB: {"tokens": None}}, OPERATOR)
        changes = []
        since = 0
        while since is not None:
            page = await world.service.access_log.page(
                since, 100, Consistency.LINEARIZABLE, client="ada"
            )
            changes = [*changes, *page.changes]
            since = page.next
        *_, edit, drop = changes
        assert for_logs(edit.before) == {
            "grants": {"p1": "read", "p2": "read"},
            "total": {"grants": 111, "tokens": 110},
        }
        assert for_logs(edit.after) == {
            "grants": {"p2": "write"},
            "total": {"grants": 110, "tokens": 110},
        }
        assert for_logs(drop.after) == {"total": {"grants": 110}}
        assert [concerns(edit, name) for name in ("p1", "p2", "p3")] == [True, True, False]
        rights = Rights()
        replica = await world[A].replica(ACCESS_REPOSITORY)
        register = replica.register
        tags = {tag: ref.oid for tag, ref in register.refs.items()}
        blobs = await replica.read_blobs(register, set(tags.values()))
        assert not list(rights.load(tags, lambda _: blobs))
        given = {each["account"]: each["rights"] for each in rights.accounts()}
        assert [given[name] for name in ("p1", "p2", "p3")] == [
            [],
            [f"write on {WEB}"],
            [f"read on {WEB}"],
        ]
        assert not [each for each in rights.tokens(0) if each["token"].startswith(WEB)]


@simulated
async def test_the_log_of_an_account_shows_that_it_lost_a_grant_together_with_a_whole_part():
    async with HookCluster() as world:
        await crowded(world)
        since = (await world.service.edits.edit(BOB, {WEB: {"about": "Web"}})).position.version
        await world.service.names.rename(
            await resolved(world, WEB), RepositoryName.parse("ada/web"), by=ADA
        )
        page = await world.service.access_log.page(
            since, 100, Consistency.LINEARIZABLE, client="ada"
        )
        assert [each.name for each in page.changes if concerns(each, "p1")] == [WEB]
