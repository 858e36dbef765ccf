"""Stock git pushes through a balancer that drops the first answer, so that curl sends the POST
again to another node."""

import asyncio
import os
from contextlib import asynccontextmanager, closing, suppress
from functools import partial

import pytest
from yarl import URL

from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.model.names import RepositoryName
from node.service.read.reads import Consistency
from tests.support.in_process.forwarding import forwarding_site
from tests.support.in_process.git_node import git
from tests.support.in_process.git_server import CLIENT_ENVIRONMENT
from tests.support.in_process.runtime import OPERATOR

WEB = "acme/web"


@asynccontextmanager
async def balancer(site, first, then, meanwhile):
    """Sends connections to ``first``. In the place of the first push report, it runs ``meanwhile``,
    closes the connection, and from then on sends connections to ``then``. Yields its port and the
    dropped answers."""
    dropped = []
    tasks = []

    async def upload(reader, writer):
        with closing(writer), suppress(ConnectionError):
            while data := await reader.read(65536):
                writer.write(data)

    async def download(reader, writer):
        with closing(writer), suppress(ConnectionError):
            while data := await reader.read(65536):
                if b"x-git-receive-pack-result" in data and not dropped:
                    while b"unpack ok" not in data:
                        data += await reader.readuntil(b"\n")
                    dropped.append(data)
                    return await meanwhile() if meanwhile else None
                writer.write(data)

    async def connect(reader, writer):
        answers, requests = await asyncio.open_connection(
            "127.0.0.1", URL(site.url(then if dropped else first)).port
        )
        tasks.extend(
            map(asyncio.create_task, (upload(reader, requests), download(answers, writer)))
        )

    async with await asyncio.start_server(connect, "127.0.0.1", 0) as server:
        yield server.sockets[0].getsockname()[1], dropped
        await asyncio.gather(*tasks)


@pytest.mark.usefixtures("unpaced_queries")
async def test_git_is_told_the_truth_about_a_push_that_it_sent_twice(tmp_path, monkeypatch):
    async def git_push(port, *arguments, name=WEB, token=""):
        url = f"http://x:{token or ada.token}@127.0.0.1:{port}/{name}.git"
        process = await asyncio.create_subprocess_exec(
            *("git", "-c", f"http.extraHeader=Host: {URL(site.url(outsider)).raw_authority}"),
            *("push", url, *arguments),
            cwd=site.client(WEB),
            env={**os.environ, **CLIENT_ENVIRONMENT},
            stderr=asyncio.subprocess.PIPE,
        )
        said = (await process.communicate())[1].decode()
        return process.returncode, said

    async def twice(first, then, *arguments, meanwhile=None, changes=1):
        before = (await read()).position.version
        async with balancer(site, first, then, meanwhile) as (port, dropped):
            code, said = await git_push(port, *arguments)
        assert dropped, said
        assert f"version {before + 1}" in said, said
        assert (await read()).position.version == before + changes
        return code, said

    def commit(message):
        author = "-c", "user.name=Ada", "-c", "user.email=ada@example.org"
        return (
            git(
                *author,
                "commit-tree",
                "-p",
                "main",
                "-m",
                message,
                "main^{tree}",
                cwd=site.client(WEB),
            )
            .decode()
            .strip()
        )

    async def delete_topic():
        assert (await git_push(direct, ":topic"))[0] == 0

    async with forwarding_site(tmp_path) as site:
        ada = await site.account("ada")
        await site.edit({"acme": {"kind": "group", "members": {"ada": "admin"}}})
        await site.create(WEB, {"README.md": "hello\n"})
        outsider, voters = await site.places(WEB)
        direct = URL(site.url(outsider)).port
        read = partial(
            site.cluster[voters[0]].service.reads.read,
            RepositoryName.parse(WEB),
            Consistency.LINEARIZABLE,
        )

        code, said = await twice(
            outsider, voters[1], "main:refs/heads/topic", meanwhile=delete_topic, changes=2
        )
        assert code == 1
        assert "outcome unknown" in said
        assert "refs/heads/topic does not exist now" in said

        before = (await read()).position
        code, said = await git_push(direct, ":refs/heads/topic")
        assert code == 0
        assert "warning: deleting a non-existent ref" in said
        assert (await read()).position == before
        code, said = await git_push(direct, ":refs/home/none", ":refs/tags/none")
        assert "[remote rejected] refs/home/none" in said
        assert "[deleted]" in said

        assert (await git_push(direct, "main:refs/heads/topic"))[0] == 0
        assert "refs/heads/topic" in (await read()).refs
        assert (
            await twice(
                voters[2], outsider, "--atomic", "-o", "note", ":topic", "main:refs/tags/v1"
            )
        )[0] == 0

        code, said = await twice(
            voters[0], voters[1], "main:refs/heads/kept", "main:refs/replace/x"
        )
        assert code == 1, said
        assert said.count("remote rejected") == 1, said
        assert said.count("new branch") == 1, said

        async def restrict(settings):
            await site.edit({WEB: settings})
            for box in site.cluster.boxes.values():
                await box.service.access.refresh()

        await site.edit({"bob": {"kind": "user"}})
        protect = partial(restrict, {"protect": {"refs/heads/frozen*": {"push": ["bob"]}}})
        result = await twice(voters[0], voters[1], "main:refs/heads/frozen", meanwhile=protect)
        assert result[0] == 0
        fill = partial(restrict, {"quota_bytes": 1})
        assert (
            await twice(voters[1], voters[2], f"{commit('fits')}:refs/heads/fits", meanwhile=fill)
        )[0] == 0
        for refspec, reason in (
            ("main:refs/heads/frozen2", "protected"),
            (f"{commit('more')}:refs/heads/more", "quota"),
        ):
            said = (await git_push(direct, refspec))[1]
            assert "[remote rejected]" in said, said
            assert reason in said
            assert "unknown" not in said
        await restrict({"quota_bytes": None})

        async def unknown(*_, **__):
            return Outcome(OutcomeKind.UNKNOWN, "t9", reason="quorum not reached")

        with monkeypatch.context() as patch:
            patch.setattr(site.cluster[voters[0]].service.pushes, "push", unknown)
            code, said = await git_push(direct, "main:refs/heads/doubt")
        assert code == 1
        assert "outcome unknown, transaction t9" in said
        assert "[remote failure]" in said
        assert "rejected" not in said

        async def no_quorum(*_, **__):
            return "quorum not reachable (1/2): nothing was sent"

        with monkeypatch.context() as patch:
            for voter in voters:
                patch.setattr(site.cluster[voter].service.writes, "missing_quorum", no_quorum)
            code, said = await git_push(direct, "main:refs/heads/alone")
        assert code == 128, said
        assert "remote: quorum not reachable" in said, said
        assert "unknown" not in said, said

        async def rename_and_archive():
            service = site.cluster[voters[0]].service
            name = await service.access.resolve(RepositoryName.parse(WEB), OPERATOR)
            await service.names.rename(name, RepositoryName.parse("acme/site"), by=OPERATOR)
            await site.edit({"acme/site": {"archived": True}})
            for box in site.cluster.boxes.values():
                await box.service.access.refresh()

        assert (
            await twice(
                voters[1], outsider, "main:refs/heads/last", meanwhile=rename_and_archive, changes=2
            )
        )[0] == 0
        assert "archived" in (await git_push(direct, "main:refs/heads/late"))[1]
