"""An owner's rules apply to all of its repositories, and only those who could lift them can get
around them."""

from functools import partial

import pytest

from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.change import RefUpdate
from node.protocol.model.ids import RefName
from node.protocol.model.metadata_refs import RESTORE_OPTION, STATUSES_PREFIX
from node.protocol.model.names import RESTORE_KEY_PREFIX, RESTORED_REFS_OPTION, RepositoryName
from node.records.access.protection.protect import refused
from node.records.access.records import decode, encode, tag_of
from node.records.access.rules import AccessRefused, Credential, Ruling, identify
from node.service.write.command import Command
from tests.support.in_process.runtime import (
    MAIN,
    OPERATOR,
    A,
    InProcessCluster,
    oid,
    push_to,
    simulated,
)
from tests.support.values.access import NOW, access, group, user

WEB = RepositoryName("acme", "web")
TOPIC = RefName("refs/heads/topic")
RELEASE = "refs/heads/release/1"
NEEDS_QA = "protected by the rules of acme: push needs qa"


class Company:
    """``ada`` administers the group ``acme``, ``bob`` only its repository ``web``, and ``eve`` is a
    writer in ``qa``."""

    def __init__(self, cluster):
        self.service = cluster[A].service

    async def begin(self, rules):
        groups = {"acme": group(ada="admin", bob="write", eve="write"), "qa": group(eve="read")}
        await self.edit({**{name: user(name) for name in ("ada", "bob", "eve")}, **groups})
        await self.service.names.create(WEB, by=OPERATOR, head=None, key=None)
        assert await self.push("ada", (MAIN, 0, 5), (TOPIC, 0, 6)) == {}
        await self.edit(
            {"acme/web": {"grants": {"bob": "admin"}}, "acme": {"protect": rules}}, as_("ada")
        )

    async def edit(self, patch, by=OPERATOR):
        assert (await self.service.edits.edit(by, patch)).kind is OutcomeKind.COMMITTED
        await self.service.access.refresh()

    async def resolved(self, name):
        return await self.service.access.resolve(name, OPERATOR)

    async def push(self, who, *moves, to=WEB, options=()):
        commands = [Command(ref, oid(old), oid(new)) for ref, old, new in moves]
        name = await self.resolved(to)
        outcome = await push_to(self.service, name, commands, by=as_(who), options=options)
        return dict(outcome.rejections)


def as_(who):
    return Credential.of(f"{who}-all") if who else OPERATOR


@simulated
async def test_a_push_must_satisfy_the_rules_of_the_owner_and_of_the_repository():
    async with InProcessCluster(access="tokens") as cluster:
        c = Company(cluster)
        await c.begin({"refs/heads/release/*": {"push": ["qa"]}})
        await c.edit(
            {
                "acme/web": {
                    "protect": {"refs/heads/release/*": {"push": ["write"], "force": ["write"]}}
                }
            },
            as_("bob"),
        )
        for who in ("bob", "ada", ""):
            assert await c.push(who, (RELEASE, 0, 5), ("refs/release/1", 0, 5)) == {
                RELEASE: NEEDS_QA,
                "refs/release/1": NEEDS_QA,
            }
        assert await c.push("eve", (RELEASE, 0, 5)) == {}
        await cluster.settle(2)  # the fake store knows ancestry only once the refs are written out
        assert await c.push("eve", (RELEASE, 5, 4)) == {
            RELEASE: "protected by the rules of acme: force needs admin"
        }
        assert (
            "would hide"
            in (await c.push("bob", ("refs/tags/release/1", 0, 6)))["refs/tags/release/1"]
        )
        await c.edit(
            {"acme/web": {"protect": {"refs/heads/release/*": {"push": ["bob"]}}}}, as_("bob")
        )
        assert await c.push("eve", (RELEASE, 5, 6)) == {RELEASE: "protected: push needs bob"}
        with pytest.raises(AccessRefused):
            await c.edit({"acme": {"protect": None}}, as_("bob"))


@simulated
async def test_only_an_owners_admin_can_move_a_repository_or_its_head_away_from_the_rules():
    async with InProcessCluster(access="tokens") as cluster:
        c = Company(cluster)
        await c.begin({"HEAD": {"push": ["qa", "admin"]}})
        names = c.service.names
        own = RepositoryName("bob", "web")
        with pytest.raises(AccessRefused, match="needs admin on acme"):
            await names.rename(await c.resolved(WEB), own, by=as_("bob"))
        await c.edit({"acme": {"writers_create": True}})
        with pytest.raises(AccessRefused, match=r"admins .*fork"):
            await c.service.forks.fork(WEB, RepositoryName("acme", "copy"), by=as_("bob"), key=None)
        with pytest.raises(AccessRefused, match=r"admins .*default branch"):
            await c.service.pushes.set_head(WEB, TOPIC, by=as_("bob"))
        assert "change the default branch first" in (await c.push("bob", (MAIN, 5, 0)))[MAIN]
        assert (
            await c.service.pushes.set_head(WEB, TOPIC, by=as_("ada"))
        ).kind is OutcomeKind.COMMITTED

        await names.delete(await c.resolved(WEB), by=as_("bob"), key=None)
        with pytest.raises(AccessRefused):
            await names.undelete(WEB.key, own, by=as_("bob"))
        await names.undelete(WEB.key, None, by=as_("ada"))

        # The rules follow the present owner, although the repository keeps its ID.
        await c.edit(
            {
                "bob": {"protect": {TOPIC: {"push": ["eve"]}}},
                "acme": {"protect": {MAIN: {"push": []}}},
            }
        )
        await names.rename(await c.resolved(WEB), own, by=OPERATOR)
        refusals = await c.push("bob", (MAIN, 5, 6), (TOPIC, 6, 7), to=own)
        assert refusals == {TOPIC: "protected by the rules of bob: push needs eve"}


@simulated
async def test_the_rule_for_the_default_branch_covers_the_first_branch_of_a_new_repository():
    async with InProcessCluster(access="tokens") as cluster:
        c = Company(cluster)
        await c.begin({"HEAD": {"push": ["qa"]}})
        new = RepositoryName("acme", "new")
        await c.service.names.create(new, by=OPERATOR, head=None, key=None)
        assert await c.push("bob", (TOPIC, 0, 1), to=new) == {TOPIC: NEEDS_QA}
        assert (
            await c.push("eve", (MAIN, 0, 1), to=new)
            == await c.push("bob", (TOPIC, 0, 1), to=new)
            == {}
        )


@simulated
async def test_a_push_that_waits_is_refused_if_the_owner_adds_a_rule(monkeypatch):
    async with InProcessCluster(access="tokens") as cluster:
        c = Company(cluster)
        await c.begin({"refs/tags/*": {}})
        submit = c.service.writes.submit

        async def after_a_new_rule(*arguments, **options):
            monkeypatch.undo()
            await c.edit({"acme": {"protect": {TOPIC: {"push": ["qa"]}}}})
            return await submit(*arguments, **options)

        monkeypatch.setattr(c.service.writes, "submit", after_a_new_rule)
        with pytest.raises(AccessRefused, match="changed while") as raised:
            await c.push("bob", (TOPIC, 6, 7))
        assert raised.value.decision.answer is Ruling.FORBIDDEN


def test_an_unreadable_owner_allows_no_push():
    records = access({"bob": user("bob"), "acme/web": {"grants": {"bob": "admin"}}}).updated(
        {tag_of("acme"): b"{"}
    )
    found = refused(
        records,
        identify(records, as_("bob"), NOW),
        WEB.key,
        MAIN,
        [RefUpdate(TOPIC, oid(0), oid(1))],
    )
    assert list(found.anyway) == [TOPIC]


@simulated
async def test_a_strict_rule_cannot_be_passed_by_deleting_the_branch():
    async with InProcessCluster(access="tokens") as cluster:
        c = Company(cluster)
        await c.begin({TOPIC: {"strict": True, "force": ["write"], "bypass": ["eve"]}})
        for who in ("bob", "ada", ""):
            assert "forbids deleting" in (await c.push(who, (TOPIC, 6, 0)))[TOPIC]
        assert await c.push("eve", (TOPIC, 6, 0)) == {}


@simulated
async def test_a_marker_lifts_the_rules_only_while_a_restore_fills_a_repository_it_created():
    async with InProcessCluster(access="tokens") as cluster:
        c = Company(cluster)
        await c.begin({"refs/heads/release/*": {"push": ["qa"]}})
        marker, empty, saved = (
            "refs/gitquorum/incomplete/restore/x",
            *(RepositoryName("acme", each) for each in "ab"),
        )
        await c.service.names.create(empty, by=OPERATOR, head=None, key=None)
        await c.service.names.create(saved, by=OPERATOR, head=None, key=f"{RESTORE_KEY_PREFIX}0-0")
        assert "reserved" in (await c.push("ada", (marker, 0, 1), to=saved))[marker]
        restore = partial(c.push, "", options=[RESTORED_REFS_OPTION])
        assert await restore((marker, 0, 1), to=saved) == {}
        assert await c.push("", (RELEASE, 0, 1), to=saved) == {RELEASE: NEEDS_QA}
        for move in ((RELEASE, 0, 1), (marker, 1, 0)):
            assert await restore(move, to=saved) == {}
        for name in (WEB, empty, saved):
            assert "reserved" in (await restore((marker, 0, 1), to=name))[marker]
            assert await restore((f"{RELEASE}0", 0, 1), to=name) == {f"{RELEASE}0": NEEDS_QA}
            statuses = [Command(f"{STATUSES_PREFIX}00", oid(0), oid(1))]
            with pytest.raises(AccessRefused, match="only an unfinished"):
                await push_to(
                    c.service,
                    await c.resolved(name),
                    statuses,
                    by=OPERATOR,
                    options=[RESTORE_OPTION],
                )


def test_the_default_reporters_are_not_stored():
    assert (
        encode(decode("acme/web", b'{"protect":{"HEAD":{"reporters":["write"]}}}'))
        == b'{"protect":{"HEAD":{}}}'
    )
