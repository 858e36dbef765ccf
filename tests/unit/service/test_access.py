"""Access rights on three nodes: granting, revoking, and how soon each node learns of a change."""

import asyncio
import itertools
from collections import Counter
from collections.abc import AsyncIterator, Awaitable
from contextlib import suppress
from datetime import timedelta
from typing import Any

import jwt
import pytest
from structlog.testing import capture_logs

from node.common.ports.errors import Busy, DiskFull, PackRefused, ReadUnavailable, RepositoryAbsent
from node.config import Issuer
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.messages import TINY_PACK_BYTES_MAX
from node.protocol.model.ids import OwnerId
from node.protocol.model.names import RepositoryName
from node.protocol.model.quorum import VoterSet
from node.records.access import parts
from node.records.access.credentials import operators
from node.records.access.records import ACCESS_REPOSITORY, RecordRefused, User
from node.records.access.rules import CLUSTER, AccessRefused, Credential, Right, Ruling
from node.service.access.authorizer import FOLLOW_SHARE, QUERY_TIMEOUT_S
from node.service.read.reads import Consistency
from node.service.records.access_edits import TokenRequest
from node.service.write.command import Command
from tests.support.in_process.runtime import (
    MAIN,
    NAME,
    OPERATOR,
    A,
    B,
    C,
    InProcessCluster,
    oid,
    push_to,
    simulated,
)
from tests.support.in_process.runtime import stream as pack
from tests.support.values.access import tokens, user
from tests.support.waiting import until

ADA = {"ada": user("ada", admin=True)}
CORP = Issuer(name="corp", url="https://login.example.org", audience="git")


def closed(**settings: Any) -> InProcessCluster:
    return InProcessCluster(access="tokens", **settings)


async def edit(
    cluster: InProcessCluster, patch: dict[str, Any], node: Any = A, by: Credential = OPERATOR
) -> None:
    outcome = await cluster[node].service.edits.edit(by, patch)
    assert outcome is None or outcome.kind is OutcomeKind.COMMITTED, outcome


async def answer(
    cluster: InProcessCluster, node: Any, secret: str, right: Right = Right.READ, on: Any = NAME.key
) -> Ruling:
    decision = await cluster[node].service.access.decide(Credential.of(secret), right, on)
    return decision.answer  # type: ignore[no-any-return]


@simulated
async def test_grants_apply_immediately_and_revocations_apply_within_a_short_delay() -> None:
    async with closed() as cluster:
        assert await answer(cluster, A, "ada-all") is Ruling.UNIDENTIFIED
        await edit(cluster, ADA)
        for node in (B, C):
            assert await answer(cluster, node, "ada-all", Right.ADMIN, CLUSTER) is Ruling.ALLOWED
        await edit(cluster, {"ada": {"tokens": {"all": None}}}, B)
        await asyncio.sleep(0.02)
        for node in (A, B, C):
            assert await answer(cluster, node, "ada-all") is Ruling.UNIDENTIFIED
            assert await answer(cluster, node, "ada-read") is Ruling.ALLOWED


@simulated
async def test_a_partitioned_node_stops_trusting_cached_rights_after_ten_seconds() -> None:
    """The node must not deny access, because git would then forget the password."""
    async with closed() as cluster:
        await edit(cluster, ADA)
        assert await answer(cluster, C, "ada-read") is Ruling.ALLOWED
        cluster.network.cut |= {frozenset((A, C)), frozenset((B, C))}
        await edit(cluster, {"ada": {"disabled": True}})
        assert await answer(cluster, C, "ada-read") is Ruling.ALLOWED
        assert await answer(cluster, C, "eve-read") is Ruling.UNKNOWN
        await asyncio.sleep(10.1)
        for secret in ("ada-read", "eve-read", ""):
            assert await answer(cluster, C, secret) is Ruling.UNKNOWN
        decision = await cluster[C].service.access.decide(OPERATOR, Right.READ, NAME.key)
        assert decision.answer is Ruling.ALLOWED, "operators need no majority"
        cluster.network.cut.clear()
        await asyncio.sleep(2 * FOLLOW_SHARE * cluster.config(A).access_max_age_s)
        assert await answer(cluster, C, "ada-read") is Ruling.UNIDENTIFIED


@simulated
async def test_a_node_does_not_use_stale_rights_after_being_frozen() -> None:
    async with closed() as cluster:
        await edit(cluster, ADA)
        cluster.network.down |= {B, C}
        asyncio.get_running_loop().jump(60)  # type: ignore[attr-defined]
        assert await answer(cluster, A, "ada-read") is Ruling.UNKNOWN


def slow_down_reads(
    cluster: InProcessCluster, node: Any, monkeypatch: pytest.MonkeyPatch, *delays_s: float
) -> list[float]:
    """Delays the node's next queries after the majority has answered.
    Returns the delays that have not been used yet."""
    reader = cluster[node].service.access._reader
    left = list(delays_s)
    read = reader.linearizable

    async def slow(replica: Any) -> Any:
        register = await read(replica)
        await asyncio.sleep(left.pop(0) if left else 0)
        return register

    monkeypatch.setattr(reader, "linearizable", slow)
    return left


@simulated
async def test_a_client_waits_for_a_slow_confirmation_but_a_probe_does_not(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async with closed() as cluster:
        await edit(cluster, ADA)
        left = slow_down_reads(cluster, C, monkeypatch, 8, 8)
        assert not await cluster[C].service.access.probe()
        assert await answer(cluster, C, "eve-read") is Ruling.UNIDENTIFIED
        assert not left


@simulated
async def test_a_confirmation_that_took_longer_than_the_maximum_age_grants_nothing(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async with closed() as cluster:
        await edit(cluster, ADA)
        await cluster.settle()
        access = cluster[C].service.access
        left = slow_down_reads(cluster, C, monkeypatch, 15, 15)
        await until(lambda: not access.known, 20, 0.1)
        asking = asyncio.create_task(answer(cluster, C, "ada-read"))
        await until(lambda: not left, 20, 0.1)
        cluster.network.cut |= {frozenset((A, C)), frozenset((B, C))}
        await edit(cluster, {"ada": {"disabled": True}})
        assert await asking is Ruling.UNKNOWN


@simulated
async def test_clients_that_queue_behind_a_failing_query_do_not_wait_twice() -> None:
    async with closed() as cluster:
        await edit(cluster, ADA)
        clock = cluster[C].clock
        lost = []
        cluster.network.rule = lambda sender, to, message: lost.append(message)
        first = asyncio.create_task(answer(cluster, C, "eve-read"))
        await asyncio.sleep(0.2)
        began_at = clock.now()
        assert await answer(cluster, C, "bob-read") == Ruling.UNKNOWN
        assert await first == Ruling.UNKNOWN
        assert lost
        assert clock.now() - began_at == pytest.approx(QUERY_TIMEOUT_S, abs=0.01)


@pytest.mark.slow
@simulated
async def test_names_and_rights_are_written_and_confirmed_on_slow_disks() -> None:
    write_s = 4.0
    async with closed() as cluster:
        await edit(cluster, ADA)
        for box in cluster.boxes.values():
            box.journal.write_s = write_s
        ada = Credential.of("ada-all")
        began_at = cluster[A].clock.now()

        async def work(node: Any) -> None:
            service = cluster[node].service
            name = RepositoryName("ada", node)
            assert await answer(cluster, node, "eve-read") is Ruling.UNIDENTIFIED
            assert (
                await service.names.create(name, by=ada, head=None, key=None)
            ).kind is OutcomeKind.COMMITTED
            await edit(cluster, {f"user-{node}": user(node)}, node, ada)
            found = await service.access.resolve(name, ada)
            renamed = await service.names.rename(
                found, RepositoryName("ada", f"{node}-new"), by=ada
            )
            assert renamed.kind is OutcomeKind.COMMITTED

        await asyncio.gather(*map(work, (A, B, C)))
        assert cluster[A].clock.now() - began_at > 4 * write_s


@simulated
async def test_concurrent_edits_do_not_undo_each_other() -> None:
    async with closed() as cluster:
        await edit(cluster, {name: user(name) for name in ("ada", "bob", "eve")})
        patches = [
            (node, name) for node, name in zip((A, B, C), ("ada", "bob", "eve"), strict=True)
        ]
        acme = {"acme": {"kind": "group"}}
        await edit(cluster, acme)
        await asyncio.gather(
            *(edit(cluster, {"acme": {"members": {name: "write"}}}, node) for node, name in patches)
        )
        await until(lambda: len(cluster[A].service.access.state.members("acme")) == 3)


@simulated
async def test_a_queued_push_is_refused_if_its_user_loses_access() -> None:
    async with closed(repository_writes_max=1) as cluster:
        await edit(cluster, ADA)
        ada = Credential.of("ada-all")
        await cluster[A].service.names.create(NAME, by=ada, head=None, key=None)
        cluster.network.rule = lambda sender, to, message: 0.3 if A in (sender, to) else 0.001
        ahead = asyncio.create_task(push_to(cluster[A].service, NAME, [], pack(b""), by=ada))
        pushes = [
            asyncio.create_task(
                push_to(
                    cluster[A].service,
                    NAME,
                    [Command(f"{MAIN}{n}", oid(0), oid(1))],
                    pack(b"%d" % n),
                    by=ada,
                )
            )
            for n in range(2)
        ]
        await asyncio.sleep(0.1)
        await edit(cluster, {"ada": {"disabled": True}}, B)
        done = await asyncio.gather(ahead, *pushes, return_exceptions=True)
        assert done[1].kind is OutcomeKind.COMMITTED
        assert isinstance(done[2], AccessRefused)
        assert "disabled" in str(done[2])


@simulated
async def test_only_admins_can_change_rights() -> None:
    async with closed() as cluster:
        await edit(cluster, ADA | {"bob": user("bob")})
        with pytest.raises(AccessRefused, match="needs admin on ada"):
            await edit(cluster, {"ada": {"admin": False}}, by=Credential.of("bob-all"))
        with pytest.raises(AccessRefused, match="needs admin on the cluster"):
            await edit(cluster, {"bob": {"admin": True}}, by=Credential.of("bob-all"))
        with pytest.raises(Exception, match="does not exist"):
            await edit(cluster, {"bob/web": {"public": True}}, by=Credential.of("bob-all"))
        await edit(cluster, {"bob": {"tokens": {"all": None}}}, by=Credential.of("bob-all"))
        await asyncio.sleep(0.02)
        assert await answer(cluster, A, "bob-all") is Ruling.UNIDENTIFIED


@simulated
async def test_a_user_can_be_disabled_with_two_disks_full_and_one_node_dead() -> None:
    async with closed(quorum="all") as cluster:
        await edit(cluster, ADA)
        await cluster[C].crash()
        cluster[A].store.free = cluster[B].store.free = 1024
        await edit(cluster, {"ada": {"disabled": True}})
        assert await answer(cluster, B, "ada-read") is Ruling.UNIDENTIFIED
        register = await cluster[A].service.reads.read(ACCESS_REPOSITORY, Consistency.LINEARIZABLE)
        assert register.voters == VoterSet.of((A, B, C))


YEAR_MS = 366 * 24 * 3600 * 1000


@simulated
async def test_tokens_stay_valid_if_one_clock_jumps_ahead_by_a_year() -> None:
    """If the token were refused, git would forget the password."""
    async with closed() as cluster:
        access = cluster[A].service.access
        ends = (access.now.date() + timedelta(days=30)).isoformat()
        ada = user("ada")
        ada["tokens"]["read"]["ends"] = ends
        await edit(cluster, {"ada": ada})
        made = operators.secret(
            "gitquorum", B, cluster[B].clock.wall_ms() // 1000, cluster.signers[B].sign
        )
        cluster[A].clock.ahead_ms = YEAR_MS
        assert await answer(cluster, A, "ada-read", on=OwnerId("ada")) is Ruling.ALLOWED
        assert (await access.credential(made)).operator == B
        cluster[B].clock.ahead_ms = YEAR_MS
        await asyncio.sleep(2)
        assert await answer(cluster, A, "ada-read", on=OwnerId("ada")) is Ruling.UNIDENTIFIED


@simulated
async def test_both_times_are_possible_if_two_clocks_disagree() -> None:
    async with InProcessCluster((A, B)) as cluster:
        today = cluster[A].service.access.now.date()
        cluster[B].clock.ahead_ms = YEAR_MS
        await asyncio.sleep(2)
        for time in (cluster[node].service.access.time for node in (A, B)):
            assert time.earliest.date() == today
            assert time.latest.date() == today + timedelta(days=366)


@simulated
async def test_a_node_trusts_only_the_issuers_in_its_configuration() -> None:
    async with closed() as cluster:
        access = cluster[A].service.access
        stranger = await access.credential(
            jwt.encode({"iss": "https://login.example.org"}, jwt.Key.load("x" * 32, "HS256"))
        )
        assert "not in this node's configuration" in stranger.flaw
        assert (await access.decide(stranger, Right.FETCH, NAME.key)).answer is Ruling.UNIDENTIFIED


@simulated
async def test_the_access_log_shows_each_record_before_and_after_a_change() -> None:
    async with closed() as cluster:
        assert (
            await cluster[C].service.access_log.page(0, 10, Consistency.LINEARIZABLE, client="ada")
        ).changes == ()
        await edit(cluster, {"bob": {"kind": "user"}})
        await edit(cluster, {"bob": {"admin": True}}, B, Credential(operator=B))
        pages = []
        since = 0
        while since is not None:
            page = await cluster[C].service.access_log.page(
                since, 1, Consistency.LINEARIZABLE, client="ada"
            )
            pages.append(page.changes)
            since = page.next
        assert [len(page) for page in pages if page] == [1, 1]
        first, second = (change for page in pages for change in page)
        assert first.actor == "operator/node-1"
        assert first.node == A
        assert first.name == "bob"
        assert first.before is None
        assert first.after == User()
        assert second.actor == "operator/node-2"
        assert second.node == B
        assert second.before == User()
        assert second.after == User(admin=True)


# ---------------------------------------------------------------- races and abuse


def named(text: str) -> RepositoryName:
    return RepositoryName.parse(text)


async def make(cluster: InProcessCluster, text: str, secret: str, node: Any = A) -> Any:
    return await cluster[node].service.names.create(
        named(text), by=Credential.of(secret), head=None, key=None
    )


@simulated
async def test_a_rejected_duplicate_creation_does_not_alter_the_existing_settings() -> None:
    async with closed() as cluster:
        await edit(cluster, {"ada": user("ada"), "bob": user("bob")})
        await make(cluster, "ada/Web", "ada-all")
        await edit(
            cluster,
            {"ada/web": {"grants": {"bob": "read"}, "archived": True}},
            by=Credential.of("ada-all"),
        )
        assert (await make(cluster, "ada/WEB", "ada-all")).kind is OutcomeKind.REJECTED
        assert cluster[A].service.access.state.repository("ada/web").archived


@simulated
async def test_a_new_repository_inherits_no_settings_despite_concurrent_edits() -> None:
    async with closed() as cluster:
        await edit(cluster, {"ada": user("ada"), "eve": user("eve")})
        await make(cluster, "ada/web", "ada-all")
        await edit(cluster, {"ada/web": {"grants": {"eve": "admin"}}}, by=Credential.of("ada-all"))
        await cluster[A].service.names.delete(
            named("ada/web"), by=Credential.of("ada-all"), key=None, permanent=True
        )

        async def keep_busy() -> None:
            for number in range(10):
                with suppress(AccessRefused, Busy, RepositoryAbsent):
                    await edit(
                        cluster, {"ada/web": {"about": f"{number}"}}, B, Credential.of("eve-all")
                    )

        busy = asyncio.create_task(keep_busy())
        assert (await make(cluster, "ada/web", "ada-all")).kind is OutcomeKind.COMMITTED
        await busy
        assert await answer(cluster, A, "eve-all", on=named("ada/web").key) is Ruling.HIDDEN


@simulated
async def test_only_admins_can_see_which_accounts_have_a_linked_login() -> None:
    async with closed(issuers=(CORP,)) as cluster:
        await edit(cluster, {**ADA, "bob": user("bob"), "eve": user("eve", links={"corp": "00u1"})})
        taken = {"bob": {"links": {"corp": "00u1"}}}
        with pytest.raises(AccessRefused, match="needs admin on the cluster"):
            await edit(cluster, taken, by=Credential.of("bob-all"))
        with pytest.raises(RecordRefused, match="eve has this login already"):
            await edit(cluster, taken, by=Credential.of("ada-all"))


@pytest.mark.slow
@simulated
async def test_a_flood_of_edits_cannot_delay_disabling_a_user() -> None:
    """Users flood the cluster with allowed and forbidden edits.
    An operator must still be able to disable a user."""
    async with closed() as cluster:
        await edit(cluster, {"eve": user("eve"), "mallory": user("mallory")})
        answers = Counter[str]()

        async def flood(number: int) -> None:
            node = cluster[(A, B, C)[number % 3]].service
            while True:
                try:
                    if number % 2:
                        await node.edits.create_token(
                            Credential.of("eve-all"),
                            TokenRequest("eve", f"t{number}", "write", 1, rotate=True),
                        )
                    else:
                        await node.edits.edit(
                            Credential.of("mallory-read"), {"eve": {"disabled": False}}
                        )
                except (AccessRefused, Busy, RecordRefused) as refusal:
                    answers[type(refusal).__name__] += 1
                    await asyncio.sleep(0.05)

        floods = [asyncio.create_task(flood(number)) for number in range(200)]
        await asyncio.sleep(0.5)
        async with asyncio.timeout(5):
            await edit(cluster, {"eve": {"disabled": True}})
        for each in floods:
            each.cancel()
        await asyncio.gather(*floods, return_exceptions=True)
        assert answers.keys() >= {"Busy", "AccessRefused"}


@pytest.mark.slow
@simulated
async def test_a_repository_created_during_a_deletion_inherits_no_grants() -> None:
    """A concurrent creation must not take over the grants of the repository that was just
    deleted."""

    async def after(delay_s: float, doing: Awaitable[Outcome]) -> Outcome:
        await asyncio.sleep(delay_s)
        return await doing

    outcomes = set()
    races = itertools.product((A, B), (-0.2, 0.0, 0.1, 0.2, 0.3, 0.5))
    async with closed() as cluster:
        await edit(cluster, {"ada": user("ada"), "eve": user("eve")})
        for number, (node, delay_s) in enumerate(races):
            web = f"ada/web-{number}"
            cluster.network.rule = lambda sender, to, message: 0.001
            await make(cluster, web, "ada-all")
            await edit(cluster, {web: {"grants": {"eve": "admin"}}}, by=Credential.of("ada-all"))
            await asyncio.sleep(3)
            cluster.network.rule = lambda sender, to, message: 0.05
            delete = cluster[A].service.names.delete
            create = cluster[node].service.names.create
            deleted, made = await asyncio.gather(
                after(-delay_s, delete(named(web), by=Credential.of("ada-all"), key=None)),
                after(
                    delay_s,
                    create(
                        named(web),
                        by=Credential.of("ada-all"),
                        head=None,
                        key=None,
                        reuse_name=True,
                    ),
                ),
            )
            assert deleted.kind is OutcomeKind.COMMITTED
            outcomes.add(made.kind)
            await asyncio.sleep(3)
            assert await answer(cluster, B, "eve-all", on=named(web).key) is not Ruling.ALLOWED or (
                made.kind is not OutcomeKind.COMMITTED
            )
    assert outcomes == {OutcomeKind.COMMITTED, OutcomeKind.REJECTED}


@simulated
async def test_a_queued_push_is_subject_to_newly_added_rules() -> None:
    async with closed(repository_writes_max=1) as cluster:
        await edit(cluster, {"alice": user("alice"), "bob": user("bob")})
        await make(cluster, str(NAME), "alice-all")
        await edit(cluster, {NAME.key: {"grants": {"bob": "write"}}})
        cluster.network.rule = lambda sender, to, message: 0.3 if A in (sender, to) else 0.001
        service = cluster[A].service
        bob = Credential.of("bob-all")
        pushes = [
            asyncio.create_task(
                push_to(
                    service, NAME, [Command(f"{MAIN}{n}", oid(0), oid(1))], pack(b"%d" % n), by=bob
                )
            )
            for n in range(3)
        ]
        await asyncio.sleep(0.1)
        await edit(cluster, {NAME.key: {"protect": {"refs/heads/*": {"push": ["admin"]}}}}, B)
        done = await asyncio.gather(*pushes, return_exceptions=True)
        assert isinstance(done[-1], AccessRefused)
        assert "push again" in str(done[-1])


@pytest.mark.parametrize(
    "failure", [None, PackRefused("did not receive expected object")], ids=["stale", "missing"]
)
@simulated
async def test_a_push_reveals_no_refs_if_its_user_is_disabled_during_the_upload(
    failure: PackRefused | None,
) -> None:
    """A large push with wrong old values must not reveal the current value of each ref."""
    async with closed() as cluster:
        await edit(cluster, {"alice": user("alice")})
        await make(cluster, str(NAME), "alice-all")

        async def held() -> AsyncIterator[bytes]:
            yield bytes(2 * TINY_PACK_BYTES_MAX)
            await edit(cluster, {"alice": {"disabled": True}})
            await cluster.settle(1)
            if failure:
                raise failure

        with pytest.raises(AccessRefused):
            await push_to(
                cluster[A].service,
                NAME,
                [Command(MAIN, oid(7), oid(1))],
                held(),
                by=Credential.of("alice-all"),
            )


@simulated
async def test_a_node_keeps_running_if_its_access_records_are_set_aside() -> None:
    """The task that watches the access records must not busy-loop and starve the node's other
    tasks."""
    async with closed() as cluster:
        await edit(cluster, ADA)
        with capture_logs() as logs:
            (await cluster[A].replica(ACCESS_REPOSITORY)).alarm("it is wrong", set_aside=True)
            await asyncio.sleep(60)
        assert await answer(cluster, A, "ada-read") is Ruling.UNKNOWN
        assert await answer(cluster, B, "ada-read") is Ruling.ALLOWED
        assert sorted(line["event"] for line in logs) == [
            "access rights not followed",
            "access rights not known",
            "alarm",
        ]


@simulated
async def test_an_unreadable_record_raises_an_alarm_until_it_is_removed() -> None:
    async with closed() as cluster:
        with pytest.MonkeyPatch.context() as newer:
            newer.setattr(parts, "encode", lambda record: b'{"kind": "robot"}')
            await edit(cluster, ADA)
        await asyncio.sleep(3)
        assert (
            "alarm on gitquorum/access: the record refs/tags/owner/ada"
            in cluster[B].service.status.state().problem
        )
        await edit(cluster, {"ada": None})
        await until(lambda: not cluster[B].service.status.state().problem)


@simulated
async def test_a_rotated_token_keeps_its_rights_by_default() -> None:
    async with closed() as cluster:
        await edit(cluster, ADA)
        wishes = [TokenRequest("ada", name, None, 1, rotate=True) for name in ("read", "new")]
        wishes.append(TokenRequest("ada", "all", "read", 1, rotate=True))
        made = [await cluster[A].service.edits.create_token(OPERATOR, wish) for wish in wishes]
        assert [each.token.may for each in made] == ["read", "write", "read"]


@simulated
async def test_only_a_cluster_admin_can_attribute_a_job_to_another_user() -> None:
    async with closed(issuers=(CORP,)) as cluster:
        await edit(cluster, ADA | {"bob": user("bob")})
        await make(cluster, "bob/web", "bob-all")
        for secret, job, by in (
            ("bob-all", {"issuer": "corp", "sub": "1", "by": "eve/pc"}, "bob/all"),
            ("bob-all", {"by": "eve/pc"}, "bob/all"),
            ("ada-all", {"by": "eve/pc"}, "eve/pc"),
            ("bob-all", {"sub": "2"}, "bob/all"),
        ):
            await edit(cluster, {"bob/web": {"jobs": {"ci": job}}}, by=Credential.of(secret))
            await cluster[A].service.access.try_refresh()
            assert cluster[A].service.access.state.repository("bob/web").jobs["ci"].by == by


@simulated
async def test_deleting_a_repository_revokes_its_tokens() -> None:
    async with closed() as cluster:
        await edit(cluster, ADA | {"bob": user("bob")})
        await make(cluster, "ada/Web", "ada-all")
        await edit(
            cluster, {"ada/web": {"tokens": tokens("ada/web", "read"), "grants": {"bob": "admin"}}}
        )
        await cluster[A].service.names.delete(
            named("ada/Web"), by=Credential.of("bob-all"), key=None
        )
        await asyncio.sleep(0.02)
        assert await answer(cluster, B, "ada/web-read", on="ada/web") is Ruling.UNIDENTIFIED


@simulated
async def test_a_restricted_token_can_only_revoke_itself() -> None:
    async with closed() as cluster:
        await edit(cluster, ADA)
        weak = Credential.of("ada-read")
        itself = {"read": None, "read~": None}
        for more in (
            {"ada": {"tokens": None}},
            {"ada": {"tokens": {**itself, "all": None}}},
            {"ada": {"tokens": {"read": {"may": None}}}},
            {"ada": {"tokens": itself, "links": None}},
            {"ada": {"tokens": itself}, "ada/web": None},
        ):
            with pytest.raises(AccessRefused, match="allows only read"):
                await edit(cluster, more, by=weak)
        await edit(cluster, {"ada": {"tokens": itself}}, by=weak)
        await asyncio.sleep(0.02)
        assert await answer(cluster, B, "ada-read") is Ruling.UNIDENTIFIED


@simulated
async def test_a_rotated_token_cannot_revoke_its_replacement_with_a_queued_request() -> None:
    async with closed() as cluster:
        await edit(cluster, ADA)
        await cluster[A].service.access.try_refresh()
        rotating = asyncio.create_task(
            cluster[A].service.edits.create_token(
                OPERATOR, TokenRequest("ada", "read", None, 1, rotate=True)
            )
        )
        await asyncio.sleep(0)
        with pytest.raises(AccessRefused, match="ada/read~ allows only read"):
            await edit(cluster, {"ada": {"tokens": {"read": None}}}, by=Credential.of("ada-read"))
        await rotating


@simulated
async def test_logins_and_job_rules_must_name_a_configured_issuer() -> None:
    async with closed(issuers=(CORP,)) as cluster:
        await edit(cluster, ADA)
        await make(cluster, "ada/web", "ada-all")
        for patch in (
            {"ada": {"links": {"crop": "1"}}},
            {"ada/web": {"jobs": {"ci": {"issuer": "crop", "sub": "1"}}}},
        ):
            with pytest.raises(RecordRefused, match=r"no issuer crop \(it has corp\)"):
                await edit(cluster, patch)


@simulated
async def test_refusing_a_private_repository_takes_as_long_as_refusing_an_absent_one() -> None:
    took_s = []
    for name in ("ada/secret", "ada/absent"):
        async with closed() as cluster:
            await edit(cluster, ADA | {"bob": user("bob")})
            await make(cluster, "ada/secret", "ada-all")
            await edit(cluster, {"ada/secret": {"about": "plans"}})
            await cluster[A].service.access.try_refresh()
            asked_at = cluster[A].clock.now()
            assert await answer(cluster, A, "bob-all", on=name) is Ruling.HIDDEN
            took_s.append(cluster[A].clock.now() - asked_at)
    assert took_s[0] == pytest.approx(took_s[1], abs=1e-4)


@simulated
async def test_records_not_yet_written_because_of_a_full_disk_are_not_treated_as_damaged() -> None:
    """If a node treated unwritten records as empty, it would reject every token of the affected
    accounts (F2)."""
    async with closed() as cluster:
        await edit(cluster, ADA)
        await cluster.settle(3)
        cluster[C].store.failures["apply"] = DiskFull("disk full")
        await edit(cluster, {"ada": {"tokens": {"read": None}}})
        await cluster.settle(3)
        assert not cluster[C].service.access.state.unreadable
        with pytest.raises(ReadUnavailable):
            await cluster[C].service.access_log.page(0, 10, Consistency.LINEARIZABLE, client="ada")
        cluster[C].store.failures.clear()
        await cluster.settle(10)
        assert await answer(cluster, C, "ada-all") is Ruling.ALLOWED
        assert await answer(cluster, C, "ada-read") is not Ruling.ALLOWED
