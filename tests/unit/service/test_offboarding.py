"""Departures on three nodes with simulated time: large records, rules, races and the daily
cleanup."""

import asyncio
from contextlib import asynccontextmanager

import pytest

from node.common.ports.errors import Busy
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.names import RepositoryName
from node.records.access.records import RecordRefused, Removed
from node.records.access.rules import Credential
from node.service.offboarding import cleanup
from node.service.offboarding.offboarding import OffboardingRequest
from node.service.offboarding.patches import write_in_steps
from node.service.offboarding.trash import trash_patched
from tests.support.in_process.runtime import OPERATOR, A, B, InProcessCluster, simulated
from tests.support.values.access import group, tokens, user
from tests.support.values.ssh import public_line

WEB = RepositoryName.parse("acme/web")


@asynccontextmanager
async def company(trash_days=0, **web):
    async with InProcessCluster(access="tokens", trash_days=trash_days) as cluster:
        await edit(
            cluster,
            {name: user(name) for name in ("ada", "bob", "eve")}
            | {"qa": group(bob="read", eve="read")},
        )
        await edit(cluster, {"acme": group(ada="admin", bob="write")})
        await cluster[A].service.names.create(WEB, by=OPERATOR, head=None, key=None)
        await edit(cluster, {WEB.key: web})
        yield cluster


async def edit(cluster, patch):
    outcome = (await cluster[A].service.edits.apply(OPERATOR, patch, settles_later=True)).outcome
    assert outcome.kind is OutcomeKind.COMMITTED, outcome
    await cluster[A].service.access.refresh()


async def created(cluster, name="bob"):
    return [each for each in await listed(cluster, "stops", name) if " created" in each]


async def listed(cluster, fate, name="bob"):
    found = []
    cursor = ""
    while cursor is not None:
        _, effects, cursor, _ = await cluster[B].service.offboarding.page(
            OPERATOR, OffboardingRequest(name, True), cursor, 40
        )
        found += [each.text for each in effects if each.fate == fate]
    return found


@pytest.mark.parametrize(
    ("rules", "unusable"),
    [
        ({"refs/heads/a": {"push": ["bob", "admin"]}}, []),
        ({"refs/heads/a": {"push": ["bob", "acme"]}}, []),
        ({"refs/heads/a": {"push": ["bob"], "force": []}, "refs/heads/*": {"push": []}}, []),
        ({"refs/heads/a": {"push": ["qa"]}}, ["nobody can push to refs/heads/a in acme/web"]),
        (
            {"refs/heads/a": {"force": ["bob"]}},
            ["nobody can force-push or delete refs/heads/a in acme/web"],
        ),
        (
            {"refs/heads/a": {"push": ["bob", "eve"]}, "refs/heads/*": {"push": ["bob", "ada"]}},
            ["nobody can push to refs/heads/a in acme/web"],
        ),
    ],
    ids=[
        "a role",
        "another member",
        "closed on purpose",
        "the other member cannot write",
        "force",
        "two rules",
    ],
)
@simulated
async def test_refs_are_unusable_only_if_nobody_satisfies_all_rules(rules, unusable):
    async with company(protect=rules) as cluster:
        assert await listed(cluster, "unusable") == unusable
        await cluster[A].service.offboarding.settle(
            OPERATOR, OffboardingRequest("bob", True, successor="ada"), ""
        )
        assert await listed(cluster, "unusable") == []


@simulated
async def test_a_successor_joins_the_rule_and_is_told_what_else_it_needs():
    rules = {
        "refs/heads/a": {"push": ["bob"]},
        "refs/tags/v*": {"push": ["bob", "ada"], "force": ["bob"]},
    }
    async with company(protect=rules) as cluster:
        service = cluster[A].service
        departure = OffboardingRequest("bob", True, successor="eve")
        planned = await service.offboarding.page(OPERATOR, departure, "", 100)
        assert any(
            each.text.endswith("gitquorum repo grant acme/web eve write")
            for each in planned.effects
        )
        await service.offboarding.settle(OPERATOR, departure, "")
        await service.access.refresh()
        now = service.access.state.named(WEB.key)
        assert now.grants == {}
        assert now.protect.keys() == rules.keys()
        assert now.protect["refs/heads/a"].push == ("bob", "eve")


@simulated
async def test_tokens_and_members_in_parts_are_found_revoked_and_cleaned_up():
    made = {
        f"t{number}": tokens(f"t{number}", "read")["read"]
        | {"by": ("ada/all", "bob/all")[number % 2]}
        for number in range(260)
    }
    people = [f"p{number}" for number in range(150)]
    async with company(tokens=made) as cluster:
        await edit(cluster, {name: {"kind": "user"} for name in people})
        await edit(cluster, {"big": group(bob="admin", **dict.fromkeys(people, "read"))})
        assert len(set(await created(cluster))) == 130
        assert await listed(cluster, "unusable") == ["the group big has no admin left"]
        service = cluster[A].service
        cursor = ""
        while cursor is not None:
            cursor = (
                await service.offboarding.settle(
                    OPERATOR, OffboardingRequest("bob", True, True, "eve"), cursor
                )
            ).next
        await edit(cluster, {"bob": None})
        await cluster.settle()
        now = service.access.state
        assert {token.by for token in now.named(WEB.key).tokens.values()} == {"ada/all"}
        assert len(now.members("big")) == 151
        assert now.members("big")["eve"] == "admin"
        assert now.groups_of("bob") == []


@simulated
async def test_a_token_that_was_replaced_meanwhile_is_not_revoked():
    async with company(tokens=tokens("old", "read")) as cluster:
        service = cluster[A].service
        basis = cluster[A].service.access.state
        await edit(cluster, {WEB.key: {"tokens": tokens("new", "read")}})
        with pytest.raises(Busy):
            await write_in_steps(
                service.edits, OPERATOR, {WEB.key: {"tokens": {"read": None}}}, basis
            )
        assert service.access.state.token(Credential.of("new-read").sha256)


@simulated
async def test_the_daily_pass_cleans_up_if_the_node_that_removed_a_name_crashes(monkeypatch):
    monkeypatch.setattr(cleanup, "FIRST_PASS_S", 20)
    async with company(grants={"bob": "write"}) as cluster:
        await cluster[A].service.edits.edit(OPERATOR, {"bob": None})
        await cluster[A].crash()
        await cluster.settle()
        access = cluster[B].service.access
        assert access.state.record("bob") == Removed()
        assert access.state.groups_of("bob") == ["acme", "qa"]
        await asyncio.sleep(cleanup.FIRST_PASS_S)
        assert access.state.groups_of("bob") == []
        assert access.state.named(WEB.key).grants == {}


@simulated
async def test_an_aborted_cleanup_is_repeated_within_seconds(monkeypatch):
    async with company(grants={"bob": "write"}) as cluster:
        failures = [Busy("the write was aborted")] * 2

        async def write(*arguments):
            if failures:
                raise failures.pop()
            await write_in_steps(*arguments)

        monkeypatch.setattr(cleanup, "write_in_steps", write)
        assert (
            await cluster[B].service.edits.edit(OPERATOR, {"bob": None})
        ).kind is OutcomeKind.COMMITTED
        await cluster.settle(30)
        assert failures == []
        assert cluster[A].service.access.state.groups_of("bob") == []


@simulated
async def test_locks_are_found_on_other_nodes_and_a_silent_node_is_named():
    async with InProcessCluster(access="tokens", replicas=1) as cluster:
        await edit(cluster, {"bob": user("bob")})
        await cluster.settle()
        for number in range(8):
            name = RepositoryName.parse(f"bob/r{number}")
            await cluster[A].service.names.create(name, by=OPERATOR, head=None, key=None)
            voter = cluster[A].runtime.cluster.catalog.wanted(name.key)[0]
            if voter != B:
                break
        assert voter != B
        await cluster[voter].service.locks.lock(name, "a.psd", by=Credential.of("bob-all"))
        assert f"the lock on a.psd in {name}" in await listed(cluster, "survives")
        await cluster[voter].crash()
        assert await listed(cluster, "unknown") == [
            f"the locks in repositories that only {voter} can show"
        ]


@simulated
async def test_what_an_account_did_under_a_former_name_is_found():
    async with company() as cluster:
        service = cluster[A].service
        bob = Credential.of("bob-all")
        await edit(
            cluster, {WEB.key: {"tokens": {"ci": tokens("ci", "read")["read"] | {"by": "bob/all"}}}}
        )
        await service.locks.lock(WEB, "a.psd", by=bob)
        await service.owners.rename("bob", "rob", by=OPERATOR)
        left = ["the token ci of acme/web, which rob created", "the lock on a.psd in acme/web"]
        assert await created(cluster, "rob") + await listed(cluster, "survives", "rob") == left
        with pytest.raises(RecordRefused, match="renamed to rob"):
            await listed(cluster, "survives", "bob")
        await edit(cluster, {"rob": None})
        found, _ = await service.offboarding.leftovers(OPERATOR, "")
        assert {name: [each.text for each in effects] for name, effects in found.items()} == {
            "rob": left
        }


async def trash_web(cluster):
    service = cluster[A].service
    await service.names.delete(WEB, by=OPERATOR, key=None)
    ((repository, _),) = await service.names.trash(OPERATOR, "", 10)
    return repository


@pytest.mark.parametrize("count", [2, 260], ids=["in the record", "in a part"])
@pytest.mark.parametrize("revoke", [True, False], ids=["revoked", "handed over"])
@simulated
async def test_credentials_in_the_trash_are_shown_and_stay_settled_after_an_undelete(count, revoke):
    made = {
        f"t{n}": tokens(f"t{n}", "read")["read"] | {"by": ("ada/all", "bob/all")[n % 2]}
        for n in range(count)
    }
    async with company(
        7, tokens=made, keys={"deploy": {"key": public_line(), "by": "bob/all"}}
    ) as cluster:
        service = cluster[A].service
        repository = await trash_web(cluster)
        await service.names.create(WEB, by=OPERATOR, head=None, key=None)
        await edit(
            cluster, {WEB.key: {"tokens": {"t1": tokens("namesake", "read")["read"]}}, "bob": None}
        )
        shown = await created(cluster)
        assert len(set(shown)) == len(shown) == count // 2 + 1
        assert (
            "the token t1 of acme/web, which bob created; the repository is in the trash" in shown
        )
        assert len((await service.offboarding.leftovers(OPERATOR, ""))[0]["bob"]) == len(shown)

        cursor = ""
        while cursor is not None:
            cursor = (
                await service.offboarding.settle(
                    OPERATOR, OffboardingRequest("bob", True, revoke, "eve"), cursor
                )
            ).next
        assert await created(cluster) == []
        await service.names.undelete(repository, RepositoryName.parse("acme/old"), by=OPERATOR)
        now = service.access.state
        heirs = set() if revoke else {"eve/from-bob"}
        old = now.named("acme/old")
        assert {each.by for each in old.tokens.values()} == {"ada/all"} | heirs
        assert {each.by for each in old.keys.values()} == heirs
        assert len(old.tokens) == (count // 2 if revoke else count)
        assert bool(now.token(Credential.of("t1-read").sha256)) != revoke
        assert now.token(Credential.of("namesake-read").sha256).holder == WEB.key


@simulated
async def test_a_revocation_in_the_trash_is_refused_if_the_repository_was_undeleted_meanwhile():
    async with company(7, tokens=tokens("ci", "read")) as cluster:
        service = cluster[A].service
        repository = await trash_web(cluster)
        basis = service.access.state
        await service.names.undelete(repository, None, by=OPERATOR)
        with pytest.raises(Busy):
            trash_patched(repository, {"tokens": {"read": None}}, basis, service.access.state)
