"""Keeps backups in a bucket, with a bounded amount of memory.

Objects are created with ``If-None-Match: *``, so making a backup never replaces one. Large objects
travel in parts, several at a time, and each part is retried alone. The client's event loop runs in
a thread, so the transfers overlap with the caller's hashing and encryption.

The bucket must be strongly consistent, as S3 is: a listing shows every write that has ended.
"""

import asyncio
import random
import re
import secrets
import threading
from collections import deque
from collections.abc import Callable, Coroutine, Iterable, Iterator
from concurrent.futures import Future
from contextlib import closing, contextmanager, suppress
from functools import partial
from io import BytesIO
from itertools import chain
from typing import Any

from node.cli.backup.destination import Destination
from node.cli.backup.folder.concurrency import Overtaken
from node.cli.backup.stores.store import MARKERS, Entry, Write
from node.cli.backup.stores.unreadable import FailingRead
from node.cli.client.disk_map import DiskMap, disk_set
from node.cli.client.progress import Progress, request_reporter
from node.common.ports.errors import BucketFailed, BucketRefused, BucketUnavailable
from node.storage.s3.client import Retries, S3Client
from node.storage.s3.credentials import BucketCredentials
from node.storage.s3.operations import BucketAddress, Fields

PART_BYTES = 8 * 1024**2
"""S3 needs at least 5 MiB in each part but the last."""
PARTS_MAX = 9000
"""S3 allows 10,000. The rest is a margin, because the size of an encrypted file is an estimate."""
PARTS_AT_ONCE = 4
RETRY_PAUSES_S = (0.2, 1.0, 3.0, 6.0, 12.0)
OUTAGE_S = 600.0
LOOKUPS_PER_PAGE = 50
"""A page of a listing costs about as much as looking up so many names."""
OTHERS_TRIED_MAX = 3
"""How many other objects are tried to see whether the bucket works, since those may be damaged."""


class BucketStore:
    """Implements ``Store``."""

    is_shared = True

    def __init__(self, destination: Destination) -> None:
        name, _, prefix = destination.name.removeprefix("s3://").partition("/")
        self._prefix = f"{prefix}/" if prefix else ""
        address = BucketAddress(
            name, destination.region, destination.endpoint, destination.virtual_host, destination.ca
        )
        credentials = BucketCredentials(destination.credentials, "--s3-credentials", "set new ones")
        retries = Retries(RETRY_PAUSES_S, OUTAGE_S, Progress(request_reporter()).report)
        self._client = S3Client(address, credentials, retries)
        self.unreadable: set[str] = set()
        self._sizes: _Sizes | None = None
        self._loop = _Loop()

    def markers(self) -> list[str]:
        return [each.name for each in self._list("gitquorum-backups-") if each.name in MARKERS]

    def is_empty(self) -> bool:
        """Consoles create an object with the prefix's own name, to show it as a folder."""
        return not any(each.name for each in self._list(""))

    @contextmanager
    def opened(self, marker: str, *, create: bool, alone: bool) -> Iterator[None]:
        if create:
            with suppress(FileExistsError), self.creating(marker, 0):
                pass
        yield

    def entries(self, folder: str) -> Iterator[Entry]:
        return self._list(f"{folder}/")

    def _list(self, prefix: str) -> Iterator[Entry]:
        return chain.from_iterable(self._pages(prefix))

    def _pages(self, prefix: str) -> Iterator[list[Entry]]:
        pages = self._client.pages(self._prefix + prefix)

        async def following() -> Any:
            return await anext(pages, None)

        while (page := self._loop.run(following())) is not None:
            yield [
                Entry(each.key.removeprefix(self._prefix), each.size_bytes, each.modified_at)
                for each in page
            ]

    def size(self, name: str) -> int | None:
        self._sizes = self._sizes or _Sizes(self._pages)
        return self._sizes.get(name)

    def refresh(self) -> None:
        self._sizes = None

    def read(self, name: str) -> Iterator[bytes]:
        first = self._loop.run(self._range(name, 0))
        size = _size_of(first, 0)
        yield first["Body"]
        starts = iter(range(PART_BYTES, size, PART_BYTES))
        ahead: deque[tuple[int, Future[Fields]]] = deque()
        try:
            while True:
                while len(ahead) < PARTS_AT_ONCE and (start := next(starts, None)):
                    ahead.append((start, self._loop.start(self._range(name, start))))
                if not ahead:
                    return
                start, future = ahead.popleft()
                answer = future.result()
                if _size_of(answer, start) != size:
                    raise BucketFailed(f"{name} has changed during the download")
                yield answer["Body"]
        finally:
            for _, future in ahead:
                future.cancel()

    async def _range(self, name: str, start: int) -> Fields:
        wanted = f"bytes={start}-{start + PART_BYTES - 1}"
        key = self._prefix + name
        read = FailingRead(partial(self._delivers_another, name))
        try:
            return await self._client.call(
                "GetObject", on_failure=read.on_failure, Key=key, Range=wanted
            )
        except OSError:
            self.unreadable.add(name)
            raise
        except BucketRefused as error:
            if error.status == 416:  # an empty object has no first byte
                return {"Body": b""}
            if error.code == "NoSuchKey":
                raise FileNotFoundError(name) from error
            raise

    async def _delivers_another(self, failing: str) -> bool:
        """A listing or an empty object would prove nothing, because those come from the index."""
        try:
            page = await self._client.call("ListObjectsV2", retry=False, Prefix=self._prefix)
        except BucketFailed:
            return False
        known = {self._prefix + name for name in (failing, *self.unreadable)}
        listed = [each["Key"] for each in page.get("Contents", ()) if each.get("Size")]
        others = [key for key in listed if key not in known]
        for key in random.sample(others, min(len(others), OTHERS_TRIED_MAX)):
            with suppress(BucketFailed):
                await self._client.call("GetObject", retry=False, Key=key, Range="bytes=0-0")
                return True
        return False

    @contextmanager
    def creating(self, name: str, size_bytes: int, *, retry: bool = True) -> Iterator[Write]:
        part_bytes = max(PART_BYTES, size_bytes // PARTS_MAX)
        upload = _Upload(self._client, self._loop, self._prefix + name, part_bytes)
        try:
            with closing(upload):
                yield upload.write
                upload.finish(retry=retry)
        except BucketRefused as error:
            # A store may refuse to overwrite before it checks the condition. A repeated request
            # also finds its multipart upload gone, if the first one has completed it.
            is_lost = error.status == 409 or error.code == "NoSuchUpload"
            may_exist = error.status == 403 or is_lost
            if error.status == 412 or (may_exist and self._look_up(name)):
                self._note(name, self._look_up(name))
                raise FileExistsError(name) from error
            if is_lost:
                raise _UploadLost(str(error)) from error
            raise
        self._note(name, Entry(name, upload.size_bytes, 0))

    def _look_up(self, name: str) -> Entry | None:
        return next((each for each in self._list(name) if each.name == name), None)

    def _note(self, name: str, entry: Entry | None) -> None:
        if self._sizes is not None and entry:
            self._sizes.known[name] = entry.size_bytes

    def overwrite(self, name: str, content: bytes) -> None:
        self._loop.run(self._client.call("PutObject", Key=self._prefix + name, Body=content))

    def mark(self, marker: str, instead_of: str) -> None:
        self.overwrite(marker, b"")

    def delete(self, name: str) -> None:
        try:
            self._loop.run(self._client.call("DeleteObject", Key=self._prefix + name))
        except BucketRefused as error:
            if error.status != 404:
                raise
        if self._sizes is not None:
            self._sizes.known.pop(name, None)

    def can_delete(self) -> bool:
        try:
            self.delete(f"partial/{secrets.token_hex(8)}.probe")
        except BucketRefused:
            return False
        return True

    def sync(self, folder: str) -> None:
        """An object is durable once the bucket has answered."""

    def close(self) -> None:
        self._loop.stop(self._client.close())


class _Sizes:
    """The sizes of the files. A run that needs few of them looks each one up, and one that needs
    many lists them all. It need not know which it is: the listing advances with the lookups, so
    the cost is at most about twice that of the better way."""

    def __init__(self, pages: Callable[[str], Iterator[list[Entry]]]) -> None:
        self.known: DiskMap[str, int] = DiskMap(int)
        self._pages = pages
        self._listing: Iterator[list[Entry]] | None = pages("files/")
        self._listed_until = ""
        self._looked_up: DiskMap[str, bool] = disk_set()
        self._lookups = 0
        self._advance()

    def get(self, name: str) -> int | None:
        first = name.partition("~")[0]  # one lookup finds all generations
        if self._is_open(name, first) and not self._lookups % LOOKUPS_PER_PAGE:
            self._advance()
        if self._is_open(name, first):
            self._add(chain.from_iterable(self._pages(first)))
            self._looked_up[first] = True
            self._lookups += 1
        return self.known.get(name)

    def _is_open(self, name: str, first: str) -> bool:
        return bool(self._listing) and name > self._listed_until and first not in self._looked_up

    def _advance(self) -> None:
        assert self._listing
        try:
            page = next(self._listing, None)
        except BaseException:
            self._listing = self._pages("files/")  # a failed generator would seem to have ended
            raise
        if page is None:
            self._listing = None
        elif page:
            self._add(page)
            self._listed_until = max(self._listed_until, page[-1].name)

    def _add(self, entries: Iterable[Entry]) -> None:
        self.known.update((each.name, each.size_bytes) for each in entries)


class _UploadLost(Overtaken, BucketUnavailable):
    """The bucket has discarded the parts, as it does if the name is deleted during the upload.
    A run starts over, and sends the file again."""


class _Upload:
    """Sends one object: in a single request, or as a multipart upload once it outgrows a part."""

    def __init__(self, client: S3Client, loop: _Loop, key: str, part_bytes: int) -> None:
        self.size_bytes = 0
        self._client = client
        self._loop = loop
        self._key = key
        self._part_bytes = part_bytes
        self._waiting = BytesIO()
        self._id = ""
        self._parts: list[Future[Fields]] = []

    def write(self, piece: bytes) -> None:
        rest = piece
        while self._waiting.tell() + len(rest) > self._part_bytes:
            room = self._part_bytes - self._waiting.tell()
            self._waiting.write(rest[:room])
            rest = rest[room:]
            self._send_part()
        self._waiting.write(rest)
        self.size_bytes += len(piece)

    def finish(self, *, retry: bool) -> None:
        if not self._id:
            self._call("PutObject", Body=self._take(), IfNoneMatch="*", retry=retry)
            return
        self._send_part()
        parts = [
            {"PartNumber": number, "ETag": part.result().get("ETag", "")}
            for number, part in enumerate(self._parts, 1)
        ]
        self._call(
            "CompleteMultipartUpload",
            UploadId=self._id,
            MultipartUpload={"Parts": parts},
            IfNoneMatch="*",
            retry=retry,
        )
        self._id = ""

    def close(self) -> None:
        """Aborts an unfinished upload. If that fails, the bucket's lifecycle rule must do it."""
        for part in self._parts:
            part.cancel()
        if self._id:
            with suppress(BucketFailed):
                self._call("AbortMultipartUpload", UploadId=self._id, retry=False)

    def _call(self, operation: str, **parameters: Any) -> Fields:
        return self._loop.run(self._client.call(operation, Key=self._key, **parameters))

    def _take(self) -> bytes:
        content = self._waiting.getvalue()
        self._waiting = BytesIO()
        return content

    def _send_part(self) -> None:
        """All parts but the last have the same size, which some stores require."""
        self._id = self._id or self._begin()
        if len(self._parts) >= PARTS_AT_ONCE:
            self._parts[-PARTS_AT_ONCE].result()
        number = len(self._parts) + 1
        sending = self._client.call(
            "UploadPart", Key=self._key, UploadId=self._id, PartNumber=number, Body=self._take()
        )
        self._parts.append(self._loop.start(sending))

    def _begin(self) -> str:
        found = self._call("CreateMultipartUpload").get("UploadId")
        if not found:
            raise BucketFailed("the bucket does not start a multipart upload")
        return str(found)


class _Loop:
    """An event loop in a thread of its own."""

    def __init__(self) -> None:
        self._runner = asyncio.Runner(loop_factory=asyncio.new_event_loop)
        self._loop = self._runner.get_loop()
        self._thread = threading.Thread(target=self._serve, name="bucket", daemon=True)
        self._thread.start()

    def _serve(self) -> None:
        with closing(self._runner):
            self._loop.run_forever()

    def start[Result](self, work: Coroutine[Any, Any, Result]) -> Future[Result]:
        return asyncio.run_coroutine_threadsafe(work, self._loop)

    def run[Result](self, work: Coroutine[Any, Any, Result]) -> Result:
        future = self.start(work)
        try:
            return future.result()
        finally:
            future.cancel()

    def stop(self, last: Coroutine[Any, Any, None]) -> None:
        try:
            self.run(last)
        finally:
            self._loop.call_soon_threadsafe(self._loop.stop)
            self._thread.join()


def _size_of(answer: Fields, start: int) -> int:
    """Returns the size of the object, if the answer has the part that was requested."""
    if "ContentRange" not in answer and start == 0 and len(answer["Body"]) <= PART_BYTES:
        return len(answer["Body"])
    found = re.fullmatch(r"bytes (\d+)-\d+/(\d+)", answer.get("ContentRange", ""))
    if found and int(found[1]) == start:
        size = int(found[2])
        if len(answer["Body"]) == min(PART_BYTES, size - start):
            return size
    raise BucketFailed("the bucket sent another range than the requested one")
