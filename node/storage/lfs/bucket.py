"""Stores large files through S3's HTTP API.

A file's key is ``PREFIX/SHA256/UPLOAD``. Each upload has a key of its own, so no upload overwrites
a file, and no deletion removes a later upload of the same bytes. ``PREFIX/damaged`` lists the
files that were found damaged, one on each line, as ``SHA256/UPLOAD SIZE``.
"""

import re
from base64 import b64encode
from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from contextlib import aclosing, suppress
from hashlib import sha256

import aiohttp

from node.common.ports.errors import BucketFailed, BucketUnavailable
from node.config import Config
from node.protocol.model.ids import Digest
from node.protocol.model.lfs import LargeFile
from node.storage.lfs.incoming import PIECE_BYTES
from node.storage.s3.client import Retries, S3Client
from node.storage.s3.credential_source import CredentialSource
from node.storage.s3.credentials import REFUSALS, BucketCredentials
from node.storage.s3.operations import BucketAddress, Fields

RETRY_PAUSES_S = (0.1, 0.4, 1.0)
"""They are short, because git-lfs waits for only 30 s."""
LIST_BYTES_MAX = 2 * 1024**2

_PROBE = LargeFile(Digest(sha256(b"0").hexdigest()), 1, "probe")
_MISMATCH = LargeFile(_PROBE.sha256, 1, "mismatch")
_KEY = re.compile(r"([0-9a-f]{64})/([0-9a-z]+-[0-9a-f-]{1,64})")
"""Keys that do not match this pattern are never listed, and therefore never deleted."""
_DAMAGED = re.compile(rf"^{_KEY.pattern} ([0-9]{{1,18}})$", re.MULTILINE)


class S3Bucket:
    """Implements ``ports.Bucket``. It connects on first use, and ``close`` disconnects it."""

    def __init__(self, config: Config) -> None:
        assert config.lfs_store is not None
        self.problem = "it has not been checked yet"
        self.verifies = False
        name, _, prefix = config.lfs_store.removeprefix("s3://").partition("/")
        self._prefix = f"{prefix}/" if prefix else ""
        self._list_key = f"{self._prefix}damaged"
        source = CredentialSource(
            config.lfs_access_key,
            config.lfs_secret_key,
            config.lfs_session_token,
            config.lfs_credentials_file,
            config.lfs_credentials_profile,
        )
        credentials = BucketCredentials(
            source, "lfs_credentials_file", "set new ones and restart the node"
        )
        address = BucketAddress(name, config.lfs_region, config.lfs_endpoint)
        self._client = S3Client(address, credentials, Retries(RETRY_PAUSES_S))

    async def check(self) -> None:
        """Probes the bucket. A healthy bucket is only read, because test writes would accumulate in
        a versioned bucket."""
        if not self.problem:
            with suppress(BucketFailed):
                return await self._read_probe()
        try:
            async with self._client.stream("PutObject", b"0", **self._describing(_PROBE)):
                pass
            async with self._client.stream(
                "PutObject", b"1", expected=(200, 400), **self._describing(_MISMATCH)
            ) as answer:
                if answer.status == 400:
                    refusal = await self._client.refusal("PutObject", answer)
                    if refusal.code in REFUSALS:
                        # Such a refusal says nothing about checksums.
                        raise refusal.brief()
                self.verifies = answer.status == 400
            await self._read_probe()
        except BucketFailed as error:
            self.problem = str(error)
            raise
        self.problem = ""

    async def ping(self) -> None:
        """Shows only that the server answers, because a missing key may get a 403."""
        key = self._key(_PROBE)
        async with self._client.stream("HeadObject", Key=key, expected=(200, 403, 404)):
            pass

    async def _read_probe(self) -> None:
        async for _ in self.read(_PROBE, 0):
            pass

    async def put(self, file: LargeFile, pieces: AsyncIterator[bytes]) -> None:
        """Uploads a file. It cannot retry, because the stream is not buffered.
        After a failure, git-lfs resends the file."""
        if self.problem:
            await self.check()
        failures: list[Exception] = []

        async def watched() -> AsyncIterator[bytes]:
            try:
                async for piece in pieces:
                    yield piece
            except Exception as error:
                # Otherwise aiohttp would report this error as a connection error.
                failures.append(error)
                raise

        try:
            async with self._client.stream("PutObject", watched(), **self._describing(file)):
                pass
        except BucketFailed as error:
            if failures:
                raise failures[0] from None
            if not isinstance(error, BucketUnavailable):
                # Cleared only when a check writes to the bucket successfully.
                self.problem = str(error)
            raise

    async def read(self, file: LargeFile, offset: int) -> AsyncGenerator[bytes]:
        """A server may ignore the range and send the whole file (RFC 9110, 14.2).
        The bytes before ``offset`` are dropped."""
        if offset == file.size_bytes:
            return
        async with self._client.stream(
            "GetObject", Key=self._key(file), Range=f"bytes={offset}-", expected=(200, 206)
        ) as answer:
            at = _first_byte(answer, offset)
            if answer.content_length != file.size_bytes - at:
                raise BucketFailed("the file in the bucket has the wrong size")
            async for piece in answer.content.iter_chunked(PIECE_BYTES):
                wanted = piece[max(0, offset - at) :]
                if wanted:
                    yield wanted
                at += len(piece)

    async def has(self, file: LargeFile) -> bool:
        """A 403 counts as a missing file, as S3 sends it if ``s3:ListBucket`` is denied.
        ``check`` detects bad credentials."""
        async with self._client.stream(
            "HeadObject", Key=self._key(file), expected=(200, 400, 403, 404)
        ) as answer:
            # An expired token gets 400, and the answer to HEAD has no error code.
            if answer.status in (400, 403):
                await self.check()
            if answer.status == 400:
                refusal = await self._client.refusal("HeadObject", answer)
                raise refusal.brief()
            return answer.status == 200 and answer.content_length == file.size_bytes

    async def damaged(self) -> Sequence[LargeFile]:
        """A 403 counts as an absent list, as in ``has``. An empty list gets 416."""
        content = b""
        async with self._client.stream(
            "GetObject", Key=self._list_key, Range="bytes=0-", expected=(200, 206, 403, 404, 416)
        ) as answer:
            async for piece in answer.content.iter_chunked(PIECE_BYTES):
                content += piece
                if len(content) > LIST_BYTES_MAX:
                    raise BucketFailed("the bucket's list of damaged files is too long")
        rows = _DAMAGED.findall(content.decode(errors="replace")) if answer.ok else []
        return [LargeFile(Digest(name), int(size), upload) for name, upload, size in rows]

    async def set_damaged(self, files: Sequence[LargeFile]) -> None:
        lines = (f"{file.sha256}/{file.upload} {file.size_bytes}\n" for file in files)
        content = "".join(lines).encode()
        described = self._describing(LargeFile(Digest(sha256(content).hexdigest()), len(content)))
        fields = {**described, "Key": self._list_key}
        async with self._client.stream("PutObject", content, **fields):
            pass

    async def older(self, prefix: str, before_ms: int) -> AsyncGenerator[LargeFile]:
        async with aclosing(self._client.pages(self._prefix + prefix)) as pages:
            async for page in pages:
                for entry in page:
                    key = _KEY.fullmatch(entry.key.removeprefix(self._prefix))
                    if key and entry.modified_at * 1000 < before_ms:
                        yield LargeFile(Digest(key[1]), entry.size_bytes, key[2])

    async def delete(self, file: LargeFile) -> None:
        async with self._client.stream("DeleteObject", Key=self._key(file), expected=(200, 204)):
            pass

    async def close(self) -> None:
        await self._client.close()

    def _key(self, file: LargeFile) -> str:
        return f"{self._prefix}{file.sha256}/{file.upload}"

    def _describing(self, file: LargeFile) -> Fields:
        """Returns the arguments that give the key, size and hash of an upload."""
        return {
            "Key": self._key(file),
            "ContentLength": file.size_bytes,
            "ChecksumSHA256": b64encode(bytes.fromhex(file.sha256)).decode(),
            "body_sha256": file.sha256,
        }


def _first_byte(answer: aiohttp.ClientResponse, offset: int) -> int:
    """Returns the position in the file at which the body begins.
    Raises ``BucketFailed`` if that is after ``offset``."""
    if (stated := answer.headers.get("Content-Range")) is None:
        return offset if answer.status == 206 else 0
    found = re.match(r"bytes[ =]([0-9]{1,19})-", stated)
    if not found or int(found[1]) > offset:
        raise BucketFailed("the bucket sent another range than the requested one")
    return int(found[1])
