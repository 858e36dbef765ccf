"""What the cluster page, the push list and the push page show, and to whom."""

import re
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest
from structlog.testing import capture_logs

from api.web import authorization, cluster
from api.web.pushes import push_rows, pushes
from node.common.ports.errors import BeingRepaired, ReadUnavailable, StorageError
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.ids import Oid, with_checksum
from node.protocol.model.names import RepositoryName
from node.records.access.rules import Credential
from node.records.catalog.backup_schedules import Plan
from node.service.write.command import Command
from node.service.write.request import always
from tests.support.in_process.git_node import git
from tests.support.in_process.runtime import MAIN, OPERATOR, A, B, C, push_to
from tests.support.in_process.site import Visitor, WebSite, site
from tests.support.waiting import until

WEB = RepositoryName.parse("ada/Web")
ABSENT = f"/-/push/{with_checksum('20260101-000000000000000000')}"


@pytest.fixture
async def here(tmp_path: Path) -> AsyncIterator[WebSite]:
    async with site(tmp_path) as made:
        yield made


async def listed(visitor: Visitor, path: str = "/-/cluster") -> list[str]:
    """Returns the URLs of the pushes listed on a page."""
    return re.findall(r'href="(/-/push/[^"]+)"', (await visitor.get(path)).body.decode())


async def refuse(here: WebSite, ref: str) -> str:
    """Makes a push that is rejected because it expects the wrong old value.
    Returns the URL of the push's page."""
    pack = git("pack-objects", "--quiet", "--stdout", cwd=here.client(str(WEB)), stdin=b"")
    tip = git("rev-parse", "main", cwd=here.client(str(WEB))).decode().strip()
    outcome = await push_to(
        here.service, WEB, [Command(ref, Oid("1" * 40), Oid(tip))], pack, by=OPERATOR
    )
    assert outcome.kind is OutcomeKind.REJECTED
    return f"/-/push/{outcome.txn}"


async def test_the_cluster_page_shows_different_details_to_each_role(here: WebSite) -> None:
    ada = await here.account("ada")
    bob = await here.account("bob")
    root = await here.account("root", admin=True)
    await here.create("ada/Web", {"a": "1"})
    await refuse(here, "refs/heads/topic")
    here.cluster[A].runtime.activity.alarms.record(WEB.key, "its history differs")
    await until(lambda: bool(here.service.overview.largest()), every_s=0.05)
    assert await here.stranger().reads("/-/cluster") == "Accepting pushes. Sign in to see more."
    own, other, everything = [await each.reads("/-/cluster") for each in (ada, bob, root)]
    assert all(
        "1 of 1 node is reachable, 1 is needed" in each and "2 changes a minute" in each
        for each in (own, other)
    )
    assert all(
        words in own for words in ("ada/Web main ✓ committed", "ada/Web created", "✗ refused")
    )
    assert b"ada/" not in (await bob.get("/-/cluster")).body.lower()
    for words in ("its history differs", " free", "Largest repositories"):
        assert words in everything, words
        assert words not in own, words


async def test_a_hidden_push_looks_like_a_nonexistent_one(here: WebSite) -> None:
    ada = await here.account("ada")
    bob = await here.account("bob")
    await here.create("ada/Web", {"a": "1"})
    await refuse(here, "refs/heads/topic")
    addresses = await listed(ada)
    nothing = await bob.get(ABSENT)
    assert len(addresses) == 3
    assert nothing.status == 404
    for address in (*addresses, f"{addresses[1]}?repo=ada/web&base=1", "/ada/Web/pushes"):
        assert (await ada.get(address)).status == 200
        assert (await bob.get(address)).body == nothing.body, address
    assert (await bob.get("/-/push/no%20id")).body == nothing.body
    assert [(await here.stranger().get(address)).status for address in (addresses[0], ABSENT)] == [
        401,
        401,
    ]


async def test_pushes_are_hidden_from_a_user_whose_grant_was_revoked(here: WebSite) -> None:
    await here.account("ada")
    bob = await here.account("bob")
    await here.create("ada/Web", {"a": "1"}, grants={"bob": "read"})
    await here.service.access.try_refresh()
    assert len(await listed(bob)) == 2
    await here.edit({"ada/web": {"grants": {"bob": None}}})
    await here.service.access.try_refresh()
    assert await listed(bob) == []


async def test_only_cluster_admins_see_the_pushes_of_a_deleted_repository(here: WebSite) -> None:
    ada = await here.account("ada")
    root = await here.account("root", admin=True)
    await here.create("ada/Web", {"a": "1"})
    refused = await refuse(here, "refs/heads/topic")
    earlier = await listed(ada)
    await here.service.names.delete(WEB, by=OPERATOR, key=None, permanent=True)
    await here.create("ada/Web")
    for path in ("/-/cluster", "/ada/Web/pushes"):
        assert len(await listed(ada, path)) == 1
        assert set(earlier) - {refused} < set(await listed(root, path))
    assert refused in await listed(root)
    assert await listed(ada, "/ada/Web/pushes?until=2") == []
    for address in earlier:
        assert [(await each.get(address)).status for each in (ada, root)] == [404, 200]


async def test_the_push_list_is_paginated(here: WebSite, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(push_rows, "CHANGES_SHOWN", 2)
    ada = await here.account("ada")
    first = await here.create("ada/Web", {"a": "1"})
    second = await here.commit("ada/Web", {"a": "2"})
    said = await ada.reads("/ada/Web/pushes")
    assert re.findall(r"Version (\d)", said) == ["3", "2"]
    assert f"main {first[:7]} → {second[:7]}" in said
    assert b'href="?until=1"' in (await ada.get("/ada/Web/pushes")).body
    last = await ada.reads("/ada/Web/pushes?until=1")
    assert "Version 1 created" in last
    assert "Older" not in last


@pytest.mark.long
async def test_every_node_shows_the_verified_details_of_a_push(tmp_path: Path) -> None:
    async with site(tmp_path, (A, B, C)) as here:
        ada = await here.account("ada")
        await here.create("ada/Web", {"a": "1"})
        elsewhere = Visitor(here.apps[B], ada.cookie)
        address, _ = await listed(ada)
        await here.cluster[B].service.access.try_refresh()
        assert (await elsewhere.get("/ada/Web/pushes")).status == 200
        for visitor in (ada, elsewhere):
            said = await visitor.reads(address)
            assert all(
                words in said
                for words in (
                    "Push to ada/Web",
                    "committed as version 2",
                    "node-1 ✓ yes",
                    "prepare",
                )
            )
            assert b"<rect" in (await visitor.get(address)).body
        assert "Signatures verified" in await ada.reads(address)
        created, entry = await here.service.inspector.history(WEB, 0, 2)
        forged = replace(entry.certificate, decision=created.certificate.decision)
        assert "signature of node-1 is wrong" in await here.service.overview.flaw(
            replace(entry, certificate=forged)
        )


async def test_a_push_that_a_later_round_has_decided_is_not_shown_as_lacking_votes(
    here, monkeypatch
):
    ada = await here.account("ada")
    await here.create("ada/Web", {"a": "1"})
    address, _ = await listed(ada)
    assert "with 1 vote; 1 is needed" in await ada.reads(address)
    find = pushes.find

    async def with_too_few_votes(*arguments, **options):
        return replace(await find(*arguments, **options), quorum=2)

    monkeypatch.setattr(pushes, "find", with_too_few_votes)
    said = await ada.reads(address)
    assert "in a later round" in said
    assert "needed" not in said


async def test_a_transaction_url_shows_the_outcome_even_if_no_node_recorded_it(
    here: WebSite,
) -> None:
    ada = await here.account("ada")
    await here.create("ada/Web", {"a": "1"})
    assert "✗ not committed" in await ada.reads(f"{ABSENT}?repo=ada/web&base=1")
    assert (await ada.get(f"{ABSENT[:-1]}?repo=ada/web&base=1")).status == 404
    mistyped = ABSENT.replace("-000", "-001")
    assert (await ada.get(f"{mistyped}?repo=ada/web&base=1")).status == 404
    assert "repo and base" in await ada.reads(f"{ABSENT}?repo=ada/web&base=x", 422)


@pytest.mark.long
async def test_without_a_majority_the_push_page_lists_the_missing_nodes(tmp_path: Path) -> None:
    async with site(tmp_path, (A, B, C), prepare_timeout_s=2.0) as here:
        await here.account("ada")
        await here.create("ada/Web", {"a": "1"})
        operator = Visitor(here.apps[A], here.service.access.begin_session(OPERATOR))
        here.cluster.network.cut = {frozenset((A, B)), frozenset((A, C))}
        outcome = await here.service.writes.point_head(WEB, MAIN, "ada", always)
        assert outcome.kind in (OutcomeKind.UNKNOWN, OutcomeKind.ABORTED)
        assert (await listed(operator))[0] == f"/-/push/{outcome.txn}"
        said = await operator.reads(f"/-/push/{outcome.txn}")
        assert all(
            words in said for words in ("ada/Web", "node-2 ! no answer", "node-3 ! no answer")
        )
        assert ("outcome unknown" in said) == (outcome.kind is OutcomeKind.UNKNOWN)
        assert "node-3 ✗ does not answer" in await operator.reads("/ada/Web/pushes")


async def test_the_cluster_page_lists_the_nodes_even_if_history_is_unreadable(
    here: WebSite, monkeypatch: pytest.MonkeyPatch
) -> None:
    ada = await here.account("ada")
    root = await here.account("root", admin=True)
    monkeypatch.setattr(
        here.cluster[A].runtime.storage.journal,
        "recent",
        AsyncMock(side_effect=StorageError("bob/x")),
    )
    assert (await ada.reads("/-/cluster")).endswith("Pushes This node cannot list them now.")
    assert "cannot list them now: bob/x" in await root.reads("/-/cluster")


async def test_a_name_does_not_make_a_repository_look_as_if_it_were_being_repaired(
    here: WebSite, monkeypatch
) -> None:
    ada = await here.account("ada")
    for error in (
        BeingRepaired("set aside"),
        ReadUnavailable("this node cannot write the files of acme/repair-kit now"),
    ):
        monkeypatch.setattr(cluster, "_page", Mock(side_effect=error))
        answer = await ada.get("/-/cluster")
        assert answer.status == 503
        assert (b"Being repaired" in answer.body) == isinstance(error, BeingRepaired)


async def test_admins_see_all_webhooks_but_not_their_url_paths(tmp_path: Path) -> None:
    async with site(tmp_path, hook_targets=("https://ci.example.org",)) as here:
        ada = await here.account("ada")
        root = await here.account("root", admin=True)
        await here.service.hooks.add(
            Credential.of(ada.token), "ci", "https://ci.example.org/secret", ["ada/*"]
        )
        await here.service.access.try_refresh()
        page = await root.reads("/-/cluster")
        assert "Webhooks Name Target State ci ada/* → https://ci.example.org ✓" in page
        assert "Webhooks" not in await ada.reads("/-/cluster")


async def test_the_refresh_interval_grows_with_the_number_of_viewers(here: WebSite) -> None:
    assert [here.service.overview.pause_s() for _ in range(50)][19::10] == [2, 3, 4, 5]


async def test_a_first_push_lists_the_new_default_branch_only_once(here: WebSite) -> None:
    ada = await here.account("ada")
    await here.create("ada/Web")
    await here.commit("ada/Web", {"a": "1"}, branch="master")
    assert "default branch: master" in await ada.reads("/ada/Web/pushes")
    assert "ada/Web master ✓ committed" in await ada.reads("/-/cluster")


async def test_an_operator_reloading_a_page_is_logged_once_a_minute(
    here: WebSite, monkeypatch: pytest.MonkeyPatch
) -> None:
    operator = Visitor(here.apps[A], here.service.access.begin_session(OPERATOR))
    with capture_logs() as logs:
        for path in ("/-/cluster", "/", "/-/cluster", "/", "/-/cluster"):
            await operator.reads(path)
        monkeypatch.setattr(authorization, "WATCHING_S", 0.0)
        await operator.reads("/-/cluster")
    assert [line["what"] for line in logs if line["event"] == "access"] == [
        "page show",
        "page index",
        "page index",
        "page show",
    ]


async def test_only_admins_see_backups_and_a_schedule_alone_is_no_backup(here: WebSite) -> None:
    ada = await here.account("ada")
    root = await here.account("root", admin=True)
    assert "This node knows of no backup schedule" in await root.reads("/-/cluster")
    await here.service.backups.set("operator", Plan("s3://company/git"), "")
    assert "no backup has been completed" in await root.reads("/-/cluster")
    assert "backup" not in (await ada.reads("/-/cluster")).lower()
