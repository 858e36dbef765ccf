"""Reads which pull requests a repository has imported, and sends it more, with their commits."""

from collections.abc import Iterable, Iterator, Sequence, Set
from contextlib import closing
from functools import cached_property, partial
from pathlib import Path

import msgspec
from msgspec.structs import replace

from node.cli.client.errors import CommandError
from node.cli.client.repeats import Repeats
from node.cli.client.repositories import path_of, repository_name
from node.cli.client.rest import Connection, NodeAnswer, authorization, get, refuse, repeating
from node.cli.client.sending.local import LocalRepository
from node.cli.client.sending.pieces import refs_of
from node.cli.client.sending.push import PIECE_BYTES, SILENCE_S
from node.cli.client.sending.splitter import Splitter
from node.cli.client.writes import settled
from node.cli.importing.swept import Swept
from node.common.answers.repositories import Repository
from node.records.pulls.source_pulls import Batch, Result, Results, SourcePull, Versions


class NotTaken(CommandError):
    """The cluster takes no pull requests from this caller, or none at all."""


class BatchRefused(CommandError):
    """The cluster has refused what a batch contains. A part of it may still be accepted."""


class ClusterPulls:
    """Methods raise ``CommandError`` and ``NodeSilent``."""

    def __init__(self, url: str, name: str, source: str, copy: Path) -> None:
        """``source`` is the digest of the source's address, and ``copy`` has the commits."""
        self._url = url
        self._name = name
        self._source = source
        self._local = LocalRepository(copy)
        self._repository = path_of(repository_name(name))
        self._path = f"/api/v3{self._repository}/pulls/imported"

    def versions(self) -> tuple[dict[int, str], int]:
        """Returns the version of each imported pull request, and the cursor for this source."""
        versions: dict[int, str] = {}
        after: int | None = 0
        while after is not None:
            answer = get(self._url, f"{self._path}?after={after}")
            if answer.status in (403, 404, 422):
                raise NotTaken(answer.reason)
            body = answer.require(f"the pull requests of {self._name} cannot be read")
            page = msgspec.convert(body, Versions, str_keys=True)
            versions |= page.versions
            after = page.next
        return versions, page.cursor if page.source == self._source else 0

    def send(self, pulls: Sequence[SourcePull], *, with_commits: bool = True) -> Sequence[Result]:
        barred = self.swept.among_commits(_commits_of(pulls))
        by_number = sorted(
            (_unquoted(each, barred) for each in pulls), key=lambda each: each.number
        )
        scratch = self._local.path / "pulls.pack"
        try:
            pack = self._pack(_commits_of(pulls) - barred, scratch) if with_commits else None
            return self._post(Batch(self._source, tuple(by_number)), pack)
        finally:
            scratch.unlink(missing_ok=True)

    def store_cursor(self, cursor: int) -> None:
        self._post(Batch(self._source, cursor=cursor), None)

    @cached_property
    def swept(self) -> Swept:
        return Swept(self._url, self._name, self._local)

    @cached_property
    def tips(self) -> set[str]:
        """What the repository's branches and tags point to."""
        return self._local.present(set(refs_of(self._url, self._name).values()))

    @cached_property
    def _pack_bytes_max(self) -> int:
        found = get(self._url, self._repository).require(self._name, Repository)
        return found["limits"]["pack_bytes_max"]

    def _pack(self, wanted: Set[str], scratch: Path) -> Path:
        commits = self._local.present(wanted)
        pack = Splitter(self._local, self.tips, self._pack_bytes_max, scratch).whole(commits)
        if pack is None:
            raise BatchRefused(
                f"the commits exceed {self._pack_bytes_max:,} bytes; "
                "raise pack_bytes_max on the nodes"
            )
        return pack

    def _post(self, batch: Batch, pack: Path | None) -> Sequence[Result]:
        send = partial(self._request, msgspec.json.encode(batch) + b"\n", pack)
        answer = repeating(send, Repeats(), idempotent=True, if_lost=True)
        failed = "pull requests were not written"
        if answer.status in (400, 413, 422):
            raise BatchRefused(answer.reason)
        if answer.status >= 400 and not answer.is_gateway_error:
            raise refuse(answer, failed)
        return msgspec.convert(settled(answer, failed, dict[str, object]), Results).results

    def _request(self, line: bytes, pack: Path | None) -> NodeAnswer:
        headers = {
            "Content-Type": "application/octet-stream",
            "Content-Length": str(len(line) + (pack.stat().st_size if pack else 0)),
            **authorization(self._url),
        }
        with (
            closing(Connection(self._url, SILENCE_S)) as connection,
            connection.request("POST", self._path, headers, _body(line, pack)) as response,
        ):
            return response.answer()


def _commits_of(pulls: Iterable[SourcePull]) -> set[str]:
    return {oid for pull in pulls for oid in pull.commits}


def _unquoted(pull: SourcePull, barred: Set[str]) -> SourcePull:
    """A comment on a line quotes the diff, and with it any secret in that."""
    comments = (
        replace(each, lines=replace(each.lines, hunk=""))
        if each.lines and (each.lines.commit or pull.head_commit) in barred
        else each
        for each in pull.comments
    )
    return replace(pull, comments=tuple(comments))


def _body(line: bytes, pack: Path | None) -> Iterator[bytes]:
    yield line
    if pack:
        with pack.open("rb") as file:
            yield from iter(partial(file.read, PIECE_BYTES), b"")
