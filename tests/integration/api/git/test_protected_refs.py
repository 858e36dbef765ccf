"""Tests what stock git shows when it pushes to protected refs."""

import asyncio
from collections.abc import Coroutine, Iterator
from pathlib import Path
from typing import Any

import pytest

from node.records.access.rules import Credential
from tests.support.in_process.git_server import Server, serve
from tests.support.in_process.runtime import A
from tests.support.values.access import user

FORCE = "(protected: force needs admin)"


@pytest.fixture
def work(tmp_path: Path) -> Iterator[tuple[Server, Path]]:
    """Yields a server and a working copy.
    Bob pushed main and v1 with write access, and then rewrote both refs locally."""
    with serve(tmp_path, access="tokens") as server:

        def run(what: Coroutine[Any, Any, Any]) -> None:
            asyncio.run_coroutine_threadsafe(what, server.loop).result(20)

        edit = server.service.edits.edit
        operator = Credential(operator=A)
        run(edit(operator, {"ada": user("ada", admin=True), "bob": user("bob")}))
        server.create("alice/project")
        run(edit(operator, {"alice/project": {"grants": {"bob": "write"}}}))
        path = server.work()
        for name in ("ada", "bob"):
            url = server.url().replace("//", f"//{name}:{name}-all@")
            server.git("remote", "add", name, url, cwd=path)
        server.git("push", "bob", "main", "v1", "main:topic", cwd=path)
        server.git("commit", "--quiet", "--amend", "-m", "another past", cwd=path)
        server.git("tag", "--force", "v1", "HEAD", cwd=path)
        yield server, path


def test_a_refused_push_to_a_protected_ref_shows_the_protection_rule(
    work: tuple[Server, Path],
) -> None:
    server, path = work
    ran = server.git("push", "--force", "bob", "main", "v1", "main:topic", cwd=path, ok=False)
    assert f"! [remote rejected] main -> main {FORCE}" in ran.err
    assert f"! [remote rejected] v1 -> v1 {FORCE}" in ran.err
    assert "main -> topic (forced update)" in ran.err
    ran = server.git("push", "bob", ":v1", cwd=path, ok=False)
    assert f"! [remote rejected] v1 {FORCE}" in ran.err
    server.git("push", "--force", "ada", "main", "v1", cwd=path)
    assert server.refs()["refs/heads/main"] == server.git("rev-parse", "main", cwd=path).out.strip()


def test_an_atomic_push_fails_if_one_of_its_refs_is_protected(work: tuple[Server, Path]) -> None:
    server, path = work
    before = server.refs()
    branches = [f"main:b{n}" for n in range(9)]
    ran = server.git("push", "--atomic", "bob", *branches, "+v1", cwd=path, ok=False)
    assert f"! [remote rejected] v1 -> v1 {FORCE}" in ran.err
    assert ran.err.count("[remote rejected]") == 10
    assert server.refs() == before
