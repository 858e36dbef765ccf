"""Tests commit statuses: API responses, concurrent writers, web pages, and storage in hidden
refs."""

import asyncio
from dataclasses import replace

import pytest

from node.common.ports.objects import EMPTY_PACK
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.change import RefUpdate
from node.protocol.model.ids import ZERO_OID
from node.protocol.model.metadata_refs import (
    RELEASES_REF,
    RESTORE_OPTION,
    STATUSES_PREFIX,
)
from node.protocol.model.names import RepositoryName
from node.protocol.model.object_format import ObjectFormat
from node.protocol.model.refs import Draft
from node.records.access.rules import AccessRefused
from node.service.metadata import chains, retention, statuses
from node.service.read.reads import Consistency
from node.service.write.command import Command
from tests.support.asgi import ask
from tests.support.github import WEB, Api, file, validate
from tests.support.in_process.git_node import git
from tests.support.in_process.runtime import OPERATOR, A, B, C, push_to
from tests.support.in_process.site import site

NAME = RepositoryName.parse(WEB)
LONG_URL = "https://ci.example.org/" + "x" * 2000
DAY_MS = 86_400_000


async def test_commit_statuses_appear_in_the_api_and_on_web_pages(tmp_path, monkeypatch):
    async with site(tmp_path) as here:
        ada = await here.account("ada", admin=True)
        api = Api(here, token=ada.token)
        first = await here.create(WEB, {"a": "1"})
        tip = await here.commit(WEB, {"a": "2"}, "Second")
        await here.commit(WEB, {"a": "3"}, branch="fix/status", onto=tip)
        empty = await api.get("commits/main/status?per_page=0")
        assert empty["state"] == "pending"
        assert empty["sha"] == tip
        assert empty["total_count"] == 0
        assert empty["repository"]["full_name"] == WEB
        assert (await api.get("commits/fix/status"))["parents"][0]["sha"] == tip
        assert await api.get("commits/fix/status/check-runs") == {
            "total_count": 0,
            "check_runs": [],
        }
        await api("GET", "commits/absent/check-runs", status=404)

        hostile = {"description": "<b>slow</b>", "target_url": 'https://ci.example/1"><b>'}
        for body, state in (
            ({"state": "pending", "context": "ci/Test"}, "pending"),
            ({"state": "success", "context": "ci/test"}, "success"),
            ({"state": "error", **hostile}, "failure"),
        ):
            validate("Status", (await api("POST", f"statuses/{tip}", body, 201)).json)
            combined = await api.get("commits/main/status")
            assert combined["state"] == state
        validate("CombinedCommitStatus", combined)
        assert [each["context"] for each in combined["statuses"]] == ["ci/test", "default"]
        listed = await api.get(f"statuses/{tip}")
        validate("Status", listed)
        assert [(each["state"], each["creator"]["login"]) for each in listed[::2]] == [
            ("error", "ada"),
            ("pending", "ada"),
        ]
        assert await api.get("commits/main/statuses?per_page=2&page=2") == listed[2:]
        await api("POST", f"statuses/{first[:8]}", {"state": "success"}, 201)

        tree = (await api.get(f"git/commits/{tip}"))["tree"]["sha"]
        for rev, body in (
            *((rev, {"state": "success"}) for rev in (tree, "1" * len(tip), "absent")),
            *(
                (tip, {"state": "success"} | bad)
                for bad in ({"state": "fine"}, {"target_url": "javascript:x"})
            ),
        ):
            await api("POST", f"statuses/{rev}", body, 422)
        await api("GET", "commits/absent/status", status=404)
        monkeypatch.setattr(statuses, "CONTEXTS_MAX", 2)
        refused = await api(
            "POST", f"statuses/{tip}", {"state": "success", "context": "third"}, 422
        )
        assert "at most 2 contexts" in refused.json["message"]

        assert "✗" in await ada.reads(f"/{WEB}")
        assert "main✗" in await ada.reads(f"/{WEB}/refs")
        assert f"✓{first[:7]}" in await ada.reads(f"/{WEB}/log")
        assert "error default <b>slow</b> ada" in await ada.reads(f"/{WEB}/commit/main")
        assert b"<b>" not in (await ada.get(f"/{WEB}/commit/main")).body
        assert (await ada.reads(f"/{WEB}/pushes")).count("commit statuses added") == 1

        register = await here.service.reads.read(NAME, Consistency.LINEARIZABLE)
        ref = STATUSES_PREFIX + tip[:2]
        hidden = register.refs[ref].oid
        headers = {"Authorization": f"Bearer {ada.token}"}
        advertised = f"/{WEB}.git/info/refs?service=git-upload-pack"
        for path in (
            advertised,
            f"/api/v3/repos/{WEB}/git/refs",
            *(f"/repos/{WEB}/{at}" for at in ("refs", "history", "reflog")),
        ):
            body = (await ask(api.app, "GET", path, headers=headers)).body.decode()
            assert tip in body
            assert hidden not in body
        assert (
            await ask(api.app, "GET", f"/api/v3/repos/{WEB}/commits/{ref}", headers=headers)
        ).status in (404, 422)

        async def push(command, by=OPERATOR, options=(RESTORE_OPTION,)):
            return (
                await push_to(here.service, NAME, [command], EMPTY_PACK, by=by, options=options)
            ).kind

        stale = Draft(register.refs, register.head).refuses(RefUpdate(ref, tip, first))
        assert hidden[:7] not in stale
        assert await push(Command(RELEASES_REF, ZERO_OID, tip), options=()) is OutcomeKind.REJECTED
        assert await push(Command(ref, hidden, tip)) is OutcomeKind.REJECTED
        assert await push(Command("refs/heads/other", ZERO_OID, tip)) is OutcomeKind.REJECTED
        bob = await here.account("bob")
        await here.edit({WEB: {"grants": {"bob": "admin"}}})
        owner = await here.service.access.credential(bob.token)
        with pytest.raises(AccessRefused):
            await push(Command(RELEASES_REF, ZERO_OID, tip), owner)

        modern = RepositoryName.parse("acme/modern")
        path = "/api/v3/repos/acme/modern"
        await here.service.names.create(
            modern, by=OPERATOR, head=None, key=None, object_format=ObjectFormat.SHA256
        )
        commit = (await api("PUT", f"{path}/contents/a", file())).json["commit"]["sha"]
        await api("POST", f"{path}/statuses/{commit}", {"state": "success"}, 201)
        here.service.metadata.loader._cache.clear()
        assert len(commit) == 64
        assert (await api.get(f"{path}/commits/main/status"))["state"] == "success"

        submit = here.service.writes.submit

        async def undecided(*arguments, **options):
            return replace(
                await submit(*arguments, **options),
                kind=OutcomeKind.UNKNOWN,
                rejections=((ref, "stale"),),
            )

        with monkeypatch.context() as slow:
            slow.setattr(type(here.service.writes), "submit", staticmethod(undecided))
            await api("POST", f"statuses/{tip}", {"state": "success"}, 504)
        assert len(await api.get(f"statuses/{tip}")) == len(listed) + 1, (
            "a write with an unknown outcome is not repeated"
        )


@pytest.mark.long
async def test_concurrent_writers_on_three_nodes_lose_no_status(tmp_path, monkeypatch):
    monkeypatch.setattr(chains, "DEPTH_MAX", 3)
    async with site(tmp_path, (A, B, C), access="open") as here:
        commits = [
            await here.create(WEB, {"a": "1"}),
            await here.commit(WEB, {"a": "2"}, branch="topic"),
        ]
        before = (await here.service.reads.read(NAME, Consistency.LINEARIZABLE)).position.version
        for node in here.cluster.nodes:
            await here.cluster.read(node, NAME)  # updates the local copy, on which writes are based
            here.cluster[node].service.metadata.loader._limiter._wait_s = 120.0

        async def write(number):
            api = Api(here, (A, B, C)[number % 3])
            path = f"statuses/{commits[number % 2]}"
            return [
                (await api("POST", path, {"state": each, "context": str(number)})).json
                for each in ("pending", "success")
            ]

        written = [
            each["id"] for pair in await asyncio.gather(*map(write, range(30))) for each in pair
        ]
        listed = [
            each["id"]
            for commit in commits
            for each in await Api(here, C).get(f"statuses/{commit}?per_page=100")
        ]
        assert sorted(listed) == sorted(set(written))
        assert len(listed) == 60
        assert (await Api(here, B).get("commits/main/status"))["state"] == "success"
        register = await here.service.reads.read(NAME, Consistency.LINEARIZABLE)
        assert register.position.version - before < 60, "waiting writers share a change"
        folder = (await here.service.contents.folder(register)).path
        assert int(git("rev-list", "--count", STATUSES_PREFIX + commits[0][:2], cwd=folder)) <= 3
        git("fsck", "--strict", cwd=folder)


@pytest.mark.long
async def test_only_successes_of_commits_without_a_ref_expire_or_are_evicted(tmp_path, monkeypatch):
    monkeypatch.setattr(chains, "SLACK_BYTES", 0)
    monkeypatch.setattr(statuses, "log_of", lambda commit: f"{STATUSES_PREFIX}00")
    async with site(tmp_path, access="open") as here:
        api = Api(here)
        failed = await here.create(WEB, {"a": "0"})
        old, tagged, busy, tip = [await here.commit(WEB, {"a": text}) for text in "1234"]
        tag = await api.create("tags", tag="v1", message="One", object=tagged, type="commit")
        await api.create("refs", ref="refs/tags/v1", sha=tag)

        async def fill():
            """Writes until the log has been compacted, and returns the combined statuses."""
            for number in range(3):
                body = {
                    "state": "success",
                    "context": str(number),
                    "description": "x" * 1000,
                    "target_url": LONG_URL,
                }
                for _ in range(3):
                    await api("POST", f"statuses/{busy}", body, 201)
            return [
                (await api.get(f"commits/{each}/status"))["state"]
                for each in (failed, old, tagged, tip)
            ]

        for commit, state in (
            (failed, "failure"),
            (old, "success"),
            (tagged, "success"),
            (tip, "success"),
        ):
            await api("POST", f"statuses/{commit}", {"state": state, "context": "test"}, 201)
        monkeypatch.setattr(retention, "HISTORY_MAX", 1)
        monkeypatch.setattr(retention, "REPOSITORY_BYTES_MAX", 256 * 1000)
        assert await fill() == ["failure", "success", "success", "success"], (
            "one full log evicts nothing"
        )
        monkeypatch.setattr(retention, "REPOSITORY_BYTES_MAX", 1000)
        assert await fill() == ["failure", "pending", "success", "success"]

        monkeypatch.setattr(retention, "REPOSITORY_BYTES_MAX", 10**8)
        for commit in failed, old:
            await api("POST", f"statuses/{commit}", {"state": "success", "context": "lint"}, 201)
        here.cluster[A].clock.ahead_ms = 399 * DAY_MS
        assert await fill() == ["failure", "success", "success", "success"]
        here.cluster[A].clock.ahead_ms = 401 * DAY_MS
        assert await fill() == ["failure", "pending", "success", "success"]

        monkeypatch.setattr(retention, "LOG_BYTES_MAX", 100)
        refused = await api(
            "POST", f"statuses/{failed}", {"state": "success", "context": "new"}, 422
        )
        assert "too few can expire" in refused.json["message"]
        await api("POST", f"statuses/{failed}", {"state": "success", "context": "test"}, 201)


@pytest.mark.long
async def test_a_node_with_a_fast_clock_expires_no_status(tmp_path, monkeypatch):
    monkeypatch.setattr(chains, "SLACK_BYTES", 0)
    monkeypatch.setattr(retention, "HISTORY_MAX", 1)
    monkeypatch.setattr(statuses, "log_of", lambda commit: f"{STATUSES_PREFIX}00")
    async with site(tmp_path, (A, B, C), access="open") as here:
        api = Api(here)
        old = await here.create(WEB, {"a": "1"})
        tip = await here.commit(WEB, {"a": "2"})
        await api("POST", f"statuses/{old}", {"state": "success"}, 201)
        here.cluster[A].clock.ahead_ms = 500 * DAY_MS
        for _ in range(6):
            await api("POST", f"statuses/{tip}", {"state": "success"}, 201)
        assert len(await api.get(f"statuses/{tip}")) < 6, "the log was compacted"
        assert (await api.get(f"commits/{old}/status"))["state"] == "success"
