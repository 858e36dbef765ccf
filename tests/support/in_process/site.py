"""Serves the web UI to simulated browsers.
The nodes run in one process, and use real git and real workers."""

import re
from collections.abc import AsyncIterator, Mapping
from contextlib import AsyncExitStack, asynccontextmanager
from html import unescape
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from urllib3 import encode_multipart_formdata

from api.app import create_app
from api.git.smart_http import SmartHttp
from api.web.app import Web
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.model.ids import ZERO_OID, NodeId, Oid
from node.protocol.model.metadata_refs import PULLS_PREFIX
from node.protocol.model.names import RepositoryName
from node.records.access.rules import Credential
from node.service.read.reads import Consistency
from node.service.records.access_edits import TokenRequest
from node.service.workers.pool import Workers
from node.service.write.command import Command
from node.storage.git.process import GitLimits
from node.storage.git.store import DiskObjects
from tests.support.asgi import Answer, ask
from tests.support.in_process.git_node import git
from tests.support.in_process.runtime import OPERATOR, A, InProcessCluster, push_to

HOST = "127.0.0.1:3001"
BROWSER = {"Host": HOST, "Accept": "text/html,*/*;q=0.8"}

Files = Mapping[str | bytes, str | bytes | None]
"""File contents by path. ``None`` removes the file."""


class Visitor:
    """A simulated browser that sends requests to one node and stores its cookie."""

    def __init__(self, app: Any, cookie: str = "", token: str = "") -> None:
        self.app = app
        self.cookie = cookie
        self.token = token

    async def get(self, path: str, **headers: str) -> Answer:
        return await ask(self.app, "GET", path, headers=self._headers(headers))

    async def post(
        self,
        path: str,
        fields: Mapping[str, str],
        origin: str | None = f"http://{HOST}",
        files: Mapping[str, bytes] | None = None,
    ) -> Answer:
        """``files`` has the content of each chosen file, by its name."""
        body = urlencode(fields).encode()
        media_type = "application/x-www-form-urlencoded"
        if files is not None:
            chosen = [("files", each) for each in files.items()]
            body, media_type = encode_multipart_formdata([*chosen, *fields.items()])
        headers = {"Content-Type": media_type, **({"Origin": origin} if origin else {})}
        answer = await ask(self.app, "POST", path, body, self._headers(headers))
        if "set-cookie" in answer.headers:
            self.cookie = (
                answer.headers["set-cookie"].partition(";")[0].partition("=")[2].strip('"')
            )
        return answer

    async def reads(self, path: str, status: int = 200) -> str:
        """Fetches a page and returns the text of its ``main`` element."""
        answer = await self.get(path)
        assert answer.status == status, (path, answer.status, words(answer))
        return words(answer)

    def _headers(self, more: Mapping[str, str]) -> dict[str, str]:
        cookie = {"Cookie": f"gitquorum={self.cookie}"} if self.cookie else {}
        return {
            **BROWSER,
            **cookie,
            **{name.replace("_", "-"): value for name, value in more.items()},
        }


def words(answer: Answer) -> str:
    main = (
        answer.body.decode(errors="replace")
        .partition("<main")[2]
        .partition(">")[2]
        .partition("</main>")[0]
    )
    main = re.sub(r"<template.*?</template>", "", main, flags=re.DOTALL)
    return " ".join(unescape(re.sub(r"<[^>]*>", "", re.sub(r"</t[dh]>", " ", main))).split())


class WebSite:
    def __init__(self, cluster: InProcessCluster, folder: Path) -> None:
        self.cluster = cluster
        self.folder = folder
        self.service = cluster[A].service
        self.workers = {
            node: Workers(cluster[node].store.git_environment, nice=0) for node in cluster.nodes
        }
        for node, workers in self.workers.items():
            cluster[node].workers = workers
        self.apps = {node: self._app(node) for node in cluster.nodes}

    def _app(self, node: NodeId) -> Any:
        service = self.cluster[node].service
        config = self.cluster.config(node)
        workers = self.workers[node]
        return create_app(
            service,
            config,
            smart_http=SmartHttp(service, config),
            web=Web(service, config, workers),
            rest_workers=workers,
        )

    async def restart(self, node: NodeId) -> None:
        box = self.cluster[node]
        await box.release().stop()
        box.store = DiskObjects(self.folder / "nodes" / node, GitLimits(free_bytes_min=0))
        await box.start()
        self.apps[node] = self._app(node)
        self.service = self.cluster[A].service

    def stranger(self, node: NodeId = A) -> Visitor:
        return Visitor(self.apps[node])

    async def edit(self, patch: Mapping[str, object]) -> None:
        """Edits access records as an operator."""
        outcome = (await self.service.edits.apply(OPERATOR, patch, reuse_name=True)).outcome
        assert outcome is None or outcome.kind is OutcomeKind.COMMITTED, outcome
        for _ in range(4):  # Each attempt gives up after a second, which a busy machine can exceed.
            if await self.service.access.try_refresh():
                break

    async def account(
        self, name: str, *, admin: bool = False, may: str = "all", token: str = "browser"
    ) -> Visitor:
        """Creates an account, and returns a visitor signed in to that account."""
        await self.edit({name: {"kind": "user", "admin": admin}})
        made = await self.service.edits.create_token(
            OPERATOR, TokenRequest(name, token, may, None, False)
        )
        visitor = Visitor(self.apps[A], token=made.secret)
        origin = f"{self.cluster.config(A).client_url.partition(':')[0]}://{HOST}"
        assert (await visitor.post("/-/sign-in", {"token": made.secret}, origin)).status == 303
        return visitor

    async def create(self, name: str, files: Files | None = None, **record: object) -> str:
        """Creates a repository under an existing owner.
        Returns the first commit if ``files`` are given."""
        outcome = await self.service.names.create(
            RepositoryName.parse(name), by=OPERATOR, head=None, key=None, reuse_name=True
        )
        assert outcome.kind is OutcomeKind.COMMITTED, outcome
        if record:
            await self.edit({name.lower(): record})
        return await self.commit(name, files) if files else ""

    def client(self, name: str) -> Path:
        """Returns the client-side bare repository used for pushes to ``name``."""
        path = self.folder / "clients" / name
        if not path.exists():
            git("init", "--quiet", "--bare", str(path))
        return path

    async def commit(
        self,
        name: str,
        files: Files,
        message: str = "Work",
        branch: str = "main",
        *,
        onto: str = "",
        more: bytes = b"",
    ) -> str:
        """Creates and pushes one commit.
        ``more`` contains additional lines for ``git fast-import``."""
        client = self.client(name)
        ref = f"refs/heads/{branch}"
        parent = (
            onto or git("for-each-ref", "--format=%(objectname)", ref, cwd=client).decode().strip()
        )
        script = b"commit %b\ncommitter Ada <ada@example.org> 1700000000 +0000\n%b" % (
            ref.encode(),
            _data(message),
        )
        script += f"from {parent}\n".encode() if parent else b""
        for path, content in files.items():
            quoted = b'"%b"' % b"".join(b"\\%03o" % byte for byte in _bytes(path))
            script += (
                b"D %b\n" % quoted
                if content is None
                else b"M 644 inline %b\n%b" % (quoted, _data(content))
            )
        git("fast-import", "--quiet", "--force", cwd=client, stdin=script + more)
        await self.push(name)
        return git("rev-parse", ref, cwd=client).decode().strip()

    async def push(self, name: str, by: Credential = OPERATOR) -> Outcome:
        """Pushes every ref whose value differs between the client and the server.
        The large files of its pointers may be missing."""
        client = self.client(name)
        repository = RepositoryName.parse(name)
        old = {
            ref: found.oid
            for ref, found in (
                await self.service.reads.read(repository, Consistency.LOCAL)
            ).refs.items()
            if not ref.startswith(PULLS_PREFIX)
        }
        lines = (
            git("for-each-ref", "--format=%(refname) %(objectname)", cwd=client)
            .decode()
            .splitlines()
        )
        new = {ref: Oid(oid) for ref, oid in map(str.split, lines) if old.get(ref) != oid}
        wanted = "".join(
            [*(f"{oid}\n" for oid in new.values()), *(f"^{oid}\n" for oid in old.values())]
        )
        pack = git(
            "pack-objects", "--quiet", "--revs", "--stdout", cwd=client, stdin=wanted.encode()
        )
        commands = [Command(ref, old.get(ref, ZERO_OID), oid) for ref, oid in new.items()]
        outcome = await push_to(
            self.service, repository, commands, pack, by=by, options=(b"missing-files",)
        )
        assert outcome.kind is OutcomeKind.COMMITTED, outcome
        return outcome


def _bytes(text: str | bytes) -> bytes:
    return text.encode() if isinstance(text, str) else text


def _data(content: str | bytes) -> bytes:
    return b"data %d\n%b\n" % (len(_bytes(content)), _bytes(content))


@asynccontextmanager
async def site(
    folder: Path, nodes: tuple[NodeId, ...] = (A,), **settings: Any
) -> AsyncIterator[WebSite]:
    """Yields a site. It requires tokens unless ``settings`` specify another access mode."""
    async with (
        AsyncExitStack() as stack,  # the workers close last, because running nodes use them
        InProcessCluster(
            nodes, disks=folder / "nodes", **{"access": "tokens", **settings}
        ) as cluster,
    ):
        made = WebSite(cluster, folder)
        for workers in made.workers.values():
            stack.push_async_callback(workers.close)
        yield made
