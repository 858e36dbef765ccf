"""HTTP to the targets of mirrors: the list of refs, and the uploads of Git LFS.

Every request goes to an origin in ``mirror_targets``, through the environment's proxy if one
applies. No redirect is followed. The token goes only to addresses below the repository's URL.
"""

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Callable, Collection, Mapping, Sequence
from contextlib import aclosing, asynccontextmanager, suppress
from http import HTTPStatus
from itertools import islice

import aiohttp
import msgspec
from yarl import URL

from node.common.net.mirror_tokens import authorization, quoted
from node.common.net.proxies import BadProxy, proxy_options
from node.common.net.resolver import UncachedConnector
from node.common.ports.errors import NodeError
from node.common.ports.mirrors import Cause, MirrorFailed, ReadFile, Remote
from node.common.tasks import offloaded
from node.protocol.model.ids import Oid
from node.protocol.model.lfs import LargeFile
from node.protocol.model.names import PUSH_MIRROR_HEADER
from node.protocol.model.object_format import ObjectFormat
from node.records.access.hooks.hooks import split_url
from node.service.delivery.mirrors.advertisement import Advertisement
from node.service.delivery.mirrors.lfs_batch import MALFORMED, Action, Batch, Error, object_of
from node.service.delivery.receivers import failure_of, retry_after_s

SILENCE_S = 30.0
"""How long a request may make no progress."""
STORING_S = 600.0
"""How long a target may take to answer after the last byte of a large file."""
REFS_BYTES_MAX = 64 * 1024**2
ANSWER_BYTES_MAX = 4 * 1024**2

_LFS_JSON = "application/vnd.git-lfs+json"
_LFS_HEADERS = {"Accept": _LFS_JSON, "Content-Type": _LFS_JSON}


class HttpTargets:
    """Implements ``ports.Targets``."""

    def __init__(self, origins: Collection[str], silence_s: float = SILENCE_S) -> None:
        self._origins = origins
        self._silence_s = silence_s
        self._session: aiohttp.ClientSession | None = None

    async def refs(self, remote: Remote, object_format: ObjectFormat | None) -> Mapping[str, Oid]:
        found = await self._parsed_advertisement(remote)
        if object_format and object_format.value not in found.object_formats:
            raise MirrorFailed(
                Cause.TARGET_UNSUITABLE,
                f"the target {remote.url} has another object format: "
                f"create it again with the format {object_format.value}",
            )
        return found.refs

    async def is_gitquorum(self, remote: Remote) -> bool:
        return (await self._parsed_advertisement(remote)).is_gitquorum

    async def _parsed_advertisement(self, remote: Remote) -> Advertisement:
        body = await self._advertisement(remote)
        try:
            return await offloaded(body, lambda: Advertisement.parse(body))
        except ValueError:
            raise MirrorFailed(
                Cause.TARGET_UNSUITABLE,
                f"the target {remote.url} does not answer like a Git repository: "
                "add the mirror with the URL that git pushes to",
            ) from None

    async def upload(self, remote: Remote, files: Sequence[LargeFile], read: ReadFile) -> None:
        """Implements git-lfs's batch API, with its basic transfer."""
        waiting = deque(files)
        count = len(files)
        while waiting:
            batch = list(islice(waiting, count))
            try:
                answers = await self._batch(remote, batch)
            except MirrorFailed as error:
                if len(batch) > 1 and error.cause is Cause.FILES_REFUSED:
                    count = len(batch) // 2  # some hosts refuse a whole batch for one file
                    continue
                error.file = batch[0].sha256
                raise

            for file in batch:
                # The first file is always sent, so that short lifetimes cause no endless loop.
                if file is not batch[0] and answers.has_expired(file, "upload"):
                    break
                try:
                    await self._transfer(remote, answers, file, read)
                except MirrorFailed as error:
                    error.file = file.sha256
                    raise
                waiting.popleft()

    async def close(self) -> None:
        if self._session is not None:
            await self._session.close()

    async def _advertisement(self, remote: Remote) -> bytes:
        url = f"{remote.url.removesuffix('/')}/info/refs?service="
        marked = {PUSH_MIRROR_HEADER: "1"}
        async with self._request(remote, "GET", f"{url}git-receive-pack", marked) as (answer, wait):
            if answer.status == HTTPStatus.OK:
                return await _body(answer, wait, REFS_BYTES_MAX)
        if answer.status == HTTPStatus.FORBIDDEN:
            # Gitea tells only a reader that a repository is missing.
            async with self._request(remote, "GET", f"{url}git-upload-pack", {}) as (read, _):
                if read.status == HTTPStatus.NOT_FOUND:
                    raise _refusal(remote, read)
        raise _refusal(remote, answer)

    async def _batch(self, remote: Remote, files: Sequence[LargeFile]) -> Batch:
        objects = [object_of(each) for each in files]
        question = {"operation": "upload", "transfers": ["basic"], "objects": objects}
        body = await self._post(remote, Action(f"{_lfs_url(remote)}/objects/batch"), question)
        try:
            return Batch(body)
        except MALFORMED:
            raise _files_refused(remote, "its answer is not that of Git LFS") from None

    async def _transfer(
        self, remote: Remote, answers: Batch, file: LargeFile, read: ReadFile
    ) -> None:
        actions = self._actions(remote, answers, file)
        if "upload" not in actions:
            return
        await self._put(remote, actions["upload"], file, read)
        if answers.has_expired(file, "verify"):
            actions = self._actions(remote, await self._batch(remote, [file]), file)
        if "verify" in actions:
            await self._post(remote, actions["verify"], object_of(file))

    def _actions(self, remote: Remote, answers: Batch, file: LargeFile) -> dict[str, Action]:
        if error := answers.error(file):
            raise _files_refused(remote, error.message)
        actions = answers.actions(file)
        if "upload" in actions:
            self._check_origins(remote, [each.url for each in actions.values()])
        return actions

    async def _post(self, remote: Remote, action: Action, document: object) -> bytes:
        headers = _LFS_HEADERS | action.headers
        data = msgspec.json.encode(document)
        async with self._request(remote, "POST", action.url, headers, data) as (answer, wait):
            return await _lfs_answer(remote, answer, wait)

    async def _put(self, remote: Remote, action: Action, file: LargeFile, read: ReadFile) -> None:
        failures: list[NodeError] = []

        async def content(wait: Callable[[float], None]) -> AsyncIterator[bytes]:
            try:
                async with aclosing(read(file)) as pieces:
                    async for piece in pieces:
                        wait(self._silence_s)
                        yield piece
            except NodeError as error:
                failures.append(error)
                raise
            wait(STORING_S)

        headers = {"Content-Type": "application/octet-stream"} | action.headers
        if not action.is_chunked:  # aiohttp sends a body of unknown length in chunks
            headers["Content-Length"] = str(file.size_bytes)
        try:
            async with self._request(remote, "PUT", action.url, headers, content) as (
                answer,
                wait,
            ):
                await _lfs_answer(remote, answer, wait)
        except MirrorFailed:
            if failures:
                raise MirrorFailed(
                    Cause.NODE_FAILED,
                    "it cannot be read here; run: gitquorum doctor",
                ) from failures[0]
            raise

    @asynccontextmanager
    async def _request(
        self,
        remote: Remote,
        method: str,
        url: str,
        headers: Mapping[str, str],
        data: bytes | Callable[[Callable[[float], None]], AsyncIterator[bytes]] | None = None,
    ) -> AsyncIterator[tuple[aiohttp.ClientResponse, Callable[[float], None]]]:
        """Yields the response, and a function that restarts the timeout with a number of seconds.
        A streamed body gets that function too."""
        self._check_origins(remote, [url])
        if "Authorization" not in headers and _is_below(url, remote):
            headers = {**headers, "Authorization": authorization(remote.token, remote.user)}
        loop = asyncio.get_running_loop()
        is_proxied = False
        try:
            proxy = proxy_options(url)
            is_proxied = bool(proxy)
            async with asyncio.timeout(self._silence_s) as timeout:

                def wait(seconds: float) -> None:
                    with suppress(RuntimeError):  # the request has ended
                        timeout.reschedule(loop.time() + seconds)

                async with self._opened().request(
                    method,
                    URL(url, encoded=True),
                    headers=headers,
                    data=data(wait) if callable(data) else data,
                    allow_redirects=False,
                    **proxy,
                ) as answer:
                    yield answer, wait
        except BadProxy as error:
            raise MirrorFailed(Cause.TARGET_UNREACHABLE, str(error)) from None
        except (aiohttp.ClientError, OSError, ValueError) as error:
            reason = failure_of(error, "target", self._silence_s, proxied=is_proxied)
            raise MirrorFailed(Cause.TARGET_UNREACHABLE, reason) from None

    def _check_origins(self, remote: Remote, urls: Sequence[str]) -> None:
        try:
            # A signed address may be longer than a hook's URL, so only its origin is parsed.
            origins = {split_url("/".join(url.split("/", 3)[:3]))[0] for url in urls}
        except ValueError:
            raise _files_refused(remote, "it names an invalid address") from None
        if unlisted := sorted(origins.difference(self._origins)):
            named = quoted(" and ".join(unlisted), remote.token, remote.user)
            raise MirrorFailed(
                Cause.NOT_ALLOWED,
                f"the target takes large files at {named}, "
                "which mirror_targets lacks: ask an operator to add that on every node",
            )

    def _opened(self) -> aiohttp.ClientSession:
        if self._session is None:
            self._session = aiohttp.ClientSession(
                connector=UncachedConnector(force_close=True),
                cookie_jar=aiohttp.DummyCookieJar(),
                # Some hosts serve Git's protocol only to a client whose name begins like this.
                headers={"User-Agent": "git/gitquorum", "Accept-Encoding": "identity"},
                timeout=aiohttp.ClientTimeout(),
                auto_decompress=False,
                trust_env=False,
            )
        return self._session


def _lfs_url(remote: Remote) -> str:
    return f"{remote.url.removesuffix('/').removesuffix('.git')}.git/info/lfs"


def _is_below(url: str, remote: Remote) -> bool:
    """Whether an address belongs to the repository for which the token was given."""
    path = url.partition("?")[0]
    is_plain = "/../" not in f"{path}/" and "%" not in path.removeprefix(remote.url)
    roots = (f"{remote.url.removesuffix('/')}/", f"{_lfs_url(remote)}/")
    return is_plain and path.startswith(roots)


async def _body(
    answer: aiohttp.ClientResponse, wait: Callable[[float], None], bytes_max: int
) -> bytes:
    body = bytearray()
    async for piece in answer.content.iter_any():
        wait(SILENCE_S)
        body += piece
        if len(body) > bytes_max:
            raise MirrorFailed(
                Cause.TARGET_UNSUITABLE,
                f"the target's answer is larger than {bytes_max // 1024**2} MiB: "
                "check the URL, or remove refs there",
            )
    return bytes(body)


async def _lfs_answer(
    remote: Remote, answer: aiohttp.ClientResponse, wait: Callable[[float], None]
) -> bytes:
    body = await _body(answer, wait, ANSWER_BYTES_MAX)
    if 200 <= answer.status < 300:
        return body
    refusal = _refusal(remote, answer)
    if refusal.cause.is_transient:
        raise refusal
    said = ""
    with suppress(*MALFORMED):
        said = msgspec.json.decode(body, type=Error).message
    raise _files_refused(remote, f"status {answer.status} {said}")


def _files_refused(remote: Remote, said: str) -> MirrorFailed:
    return MirrorFailed(
        Cause.FILES_REFUSED,
        f"the target refuses it ({quoted(said, remote.token, remote.user)}): "
        "turn on Git LFS there, or raise its quota or size limit",
    )


def _refusal(remote: Remote, answer: aiohttp.ClientResponse) -> MirrorFailed:
    status = answer.status
    wait_s = retry_after_s(answer.headers)
    outage = Cause.of_outage(status)
    if outage or wait_s:
        message = f"the target answered {status}"
        return MirrorFailed(
            outage or Cause.TARGET_FAILED, message, retry_after_s=wait_s, status=status
        )
    if status in (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN):
        return MirrorFailed(
            Cause.TOKEN_REFUSED,
            f"the target {remote.url} refuses the token with {status}: "
            f"create one there that may push, and run: gitquorum push-mirror token {remote.mirror}",
        )
    if status == HTTPStatus.NOT_FOUND and remote.url.removesuffix(".git").endswith(".wiki"):
        return MirrorFailed(
            Cause.TARGET_ABSENT,
            f"the target {remote.url} does not exist: create the first page of that wiki there, "
            "and then overwrite it when the mirror reports the conflict",
        )
    if status in (HTTPStatus.NOT_FOUND, HTTPStatus.GONE):
        return MirrorFailed(
            Cause.TARGET_ABSENT,
            f"the target {remote.url} does not exist, or the token may not see it: "
            "create an empty repository of that name there, without a README, "
            "or rename the one that has the earlier pushes",
        )
    if 300 <= status < 400:
        location = answer.headers.get("Location", "").partition("/info/refs")[0]
        location = quoted(location, remote.token, remote.user)
        return MirrorFailed(
            Cause.TARGET_UNSUITABLE,
            f"the target {remote.url} redirects to {location}, "
            "and a mirror follows no redirect: add the mirror with the repository's present URL",
        )
    return MirrorFailed(
        Cause.TARGET_UNSUITABLE, f"the target {remote.url} answered {status}: check the URL"
    )
