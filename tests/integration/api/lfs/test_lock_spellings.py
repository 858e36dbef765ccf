"""Tests locks on paths that differ only in capitals, or in the encoding of an accent (L10)."""

import asyncio
import json
from pathlib import Path

from node.protocol.consensus.outcome import OutcomeKind
from node.records.access.rules import Credential
from tests.support.asgi import Answer, ask
from tests.support.in_process.runtime import NAME, A, B, C, one_repository, simulated
from tests.support.in_process.site import site

WEB = "ada/web"


async def test_another_spelling_is_refused_unless_a_branch_has_both_files(tmp_path: Path) -> None:
    async with site(tmp_path, access="open") as web:

        async def lock(path: str, **more: object) -> Answer:
            body = json.dumps({"path": path, **more}).encode()
            headers = {"Host": "localhost", "Content-Type": "application/vnd.git-lfs+json"}
            return await ask(web.apps[A], "POST", f"/{WEB}.git/info/lfs/locks", body, headers)

        first = await web.create(WEB, {"Maps/Harbor.bin": "1", "a.bin": "1", "A.bin": "2"})
        await web.commit(WEB, {"maps/harbor.bin": "2"}, branch="topic", onto=first)
        for path in ("Maps/Harbor.bin", "a.bin", "A.bin", "caf\u00e9.bin", "../x"):
            assert (await lock(path)).status == 201
        for path in ("maps/harbor.bin", "a.BIN", "cafe\u0301.bin", "../X"):
            assert (await lock(path)).status == 409

        refusal = (await lock("maps/harbor.bin", ref={"name": "refs/heads/absent"})).json
        assert refusal["lock"]["path"] == "Maps/Harbor.bin"
        assert refusal["message"].endswith("has locked it as Maps/Harbor.bin")
        assert (await lock("maps/harbor.bin", ref={"name": "refs/heads/topic"})).status == 201


@simulated
async def test_one_of_several_spellings_wins_a_race_through_different_nodes() -> None:
    async with one_repository() as cluster:
        paths = {A: "logo.psd", B: "Logo.psd", C: "LOGO.PSD"}
        results = await asyncio.gather(
            *(
                cluster[node].service.locks.lock(NAME, paths[node], by=Credential())
                for node in paths
            )
        )
        assert [outcome.kind for outcome, _ in results].count(OutcomeKind.COMMITTED) == 1
        assert {lock for _, lock in results} == set((await cluster.read(A)).locks.values())
