"""Sends one update to a mirror's target.

The default branch goes first, then the other refs that have not failed, and then those that
``failures.py`` wants to try again. Each group of refs is preceded by its own large files, and by
the pieces of its history if that is long. A failure holds back only its group.

A slow transfer looks like a stalled one, so neither is broken off for the default branch. That
branch overtakes it instead, with a writer of its own.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from http import HTTPStatus

from node.common.ports.errors import NodeError, ReadUnavailable
from node.common.ports.mirrors import Cause, MirrorEdges, MirrorFailed, ReadFile, RefWrite, Remote
from node.common.tasks import cancel_all
from node.protocol.model.ids import ZERO_OID, Digest, Oid
from node.protocol.model.lfs import MISSING_FILES_OPTION
from node.protocol.model.names import PIECES_PREFIXES
from node.protocol.model.register import Register
from node.service.delivery.mirrors.failures import (
    PIECE_BYTES,
    SMALL_BYTES,
    Attempt,
    FailedRef,
    Failures,
)

PIECE_PREFIX = f"{PIECES_PREFIXES[0]}mirror/"
"""A temporary ref holds each piece at the target, so that no branch shows an older commit.
Its name ends with its value."""
FILES_PER_BATCH = 100
REFS_PER_PUSH = 500
RETRYING_S = 2.0
"""An update begins no further retry after this time, so that newer pushes can go ahead."""
OVERTAKE_S = 2.0
"""How often the default branch may overtake a transfer for other refs."""
OVERTAKE_PAUSE_S = 30.0
"""The pause after that has failed because of the whole target, or of this node."""
_IMPLIED_PREFIXES = ("refs/", "refs/tags/", "refs/heads/")

Errors = dict[RefWrite, MirrorFailed]


class MirrorWriter:
    """Methods raise ``NodeError``, whatever ``check`` raises, and ``MirrorFailed`` if the whole
    target fails."""

    def __init__(
        self,
        *,
        edges: MirrorEdges,
        register: Register,
        remote: Remote,
        theirs: Mapping[str, Oid],
        with_files: Collection[Oid],
        failures: Failures,
        read: ReadFile,
        check: Callable[[], None],
        overtake: Callable[[], Awaitable[None]],
        now: Callable[[], float],
    ) -> None:
        """``with_files`` has the values whose large files an earlier update has sent. ``check`` is
        called before each push and each batch of files, and raises if the update must stop.
        ``overtake`` is called during slow transfers, and sends the default branch if it is due."""
        self.left: dict[str, RefWrite] = {}
        """The writes that the target has not accepted."""
        self.missing: dict[Digest, str] = {}
        """The large files of the written refs that the repository lacks, with their paths."""
        self.has_more = False
        """Whether the next update has something to send at once."""
        self._targets = edges.targets
        self._outgoing = edges.outgoing
        self._register = register
        self._remote = remote
        self._known = set(theirs.values())
        self._with_files = set(with_files)
        self._failures = failures
        self._read = read
        self._check = check
        self._overtake = overtake
        self._now = now
        self._their_refs = set(theirs)
        self._pieces = {oid for ref, oid in theirs.items() if ref == PIECE_PREFIX + oid}

    async def send_refs(self, writes: Sequence[RefWrite]) -> None:
        by_ref = {each.ref: each for each in (*writes, *self._cleanup())}
        for ref, failed in list(self._failures.refs.items()):
            await self._review(failed, by_ref.get(ref))
        await self._send(writes)
        if not self.left:
            await self._send(self._cleanup())

    async def send_head(self, writes: Sequence[RefWrite]) -> list[RefWrite]:
        """Sends only the default branch, while another writer sends the rest.
        Returns what it has written."""
        head = self._register.head
        by_ref = {each.ref: each for each in writes if each.ref == head}
        if failed := self._failures.refs.get(head):
            await self._review(failed, by_ref.get(head))
        await self._send(list(by_ref.values()))
        return [] if self.left else list(by_ref.values())

    async def send_files(self, paths: Mapping[Digest, str]) -> dict[Digest, str]:
        """Uploads large files for which no ref waits. Returns those that are still unsent."""
        failures = self._failures
        unsent = dict(paths)
        stored = (name for name in paths if name in self._register.files)
        due = [name for name in stored if not failures.is_file_paused(name, self._now())]
        due.sort(key=failures.files.__contains__)
        error = await self._let_head_overtake(self._upload(due, paths))
        sent = due[: due.index(error.file)] if error and error.file else due
        for name in sent:
            del unsent[name]
        if len(due) > len(sent) + 1 and failures.has_pushes(self._now()):
            self.has_more = True
        return unsent

    async def _review(self, failed: FailedRef, write: RefWrite | None) -> None:
        """Compares a failure with the ref's present write, and forgets it if it is outdated."""
        stored = self._register.files
        has_its_files = failed.missing and all(name in stored for name in failed.missing)
        if write is None or write.lease != failed.write.lease or has_its_files:
            del self._failures.refs[failed.write.ref]
        elif write != failed.write and not await self._carry_over(failed, write):
            del self._failures.refs[write.ref]

    async def _carry_over(self, failed: FailedRef, write: RefWrite) -> bool:
        """Keeps a failure if the ref's new value repeats its history. Returns whether it does."""
        old, new = failed.write.new, write.new
        if not failed.is_alone or ZERO_OID in (old, new):
            return False
        with suppress(NodeError):  # the ref's next attempt reports it
            if await self._outgoing.descends(self._register, old, new):
                self._failures.on_extended(write)
                return True
            if failed.is_large and await self._shared_size(old, new) > SMALL_BYTES:
                self._failures.on_rewritten(write, self._now())
                return True
        return False

    async def _send(self, writes: Sequence[RefWrite]) -> None:
        failures = self._failures
        head = self._register.head
        self.left = {each.ref: each for each in writes}
        is_reported = bool(failures.refs)
        for group in _groups([each for each in writes if each.ref not in failures.refs], head):
            await self._send_group(group)
            if failures.refs and not is_reported:  # a failure shows only when its update ends
                self.has_more = len(self.left) > 1 or len(group) > 1
                return

        end_at = self._now() + RETRYING_S
        while group := failures.next_group(self.left, head, self._now()):
            if self._now() >= end_at:
                self.has_more = True
                return
            await self._send_group(group)

    async def _send_group(self, writes: Sequence[RefWrite]) -> None:
        head = self._register.head
        if any(each.ref == head or _is_obstacle(each, head) for each in writes):
            await self._attempt(writes)
        else:
            await self._let_head_overtake(self._attempt(writes))

    async def _let_head_overtake[T](self, transfer: Awaitable[T]) -> T:
        running = asyncio.ensure_future(transfer)
        try:
            await asyncio.wait([running], timeout=OVERTAKE_S)
            while not running.done():
                pause_s = OVERTAKE_S
                try:
                    await self._overtake()
                except MirrorFailed as error:  # the next update reports it
                    pause_s = max(OVERTAKE_PAUSE_S, error.retry_after_s)
                except NodeError:
                    pause_s = OVERTAKE_PAUSE_S
                await asyncio.wait([running], timeout=pause_s)
            return running.result()
        finally:
            await cancel_all([running])

    async def _attempt(self, writes: Sequence[RefWrite]) -> None:
        attempt = Attempt(writes, self._now(), self._failures.piece_bytes(writes))
        try:
            if await self._hold_if_repeated(attempt):
                return
            failed = await self._write(attempt)
        except ReadUnavailable:
            raise
        except NodeError as error:
            message = f"its history cannot be read here ({error}); run: gitquorum doctor"
            failed = dict.fromkeys(writes, MirrorFailed(Cause.NODE_FAILED, message))

        for write in writes:
            if write not in failed:
                del self.left[write.ref]
                self._failures.on_accepted(write, self._now())
        if failed:
            self._failures.on_failed(failed, attempt, self._now())

    async def _hold_if_repeated(self, attempt: Attempt) -> bool:
        """Refused history is uploaded again only for a single ref, when the budget of bytes has
        given it a turn. Returns whether the writes must wait for that."""
        first, *others = attempt.writes
        refused = self._failures.refused_values(alone=not others)
        if not (refused and attempt.tips):
            return False
        size = await self._size(attempt.tips)
        if size <= SMALL_BYTES:
            return False
        repeated = size - await self._size(attempt.tips, without=refused)
        if repeated <= SMALL_BYTES:
            return False

        failed = self._failures.refs.get(first.ref)
        has_turn = failed.is_large if failed else first.ref == self._register.head
        if others or not has_turn:
            self._failures.on_held(attempt.writes, size, self._now())
            return True
        attempt.repeated_share = repeated / max(repeated, await self._size(refused))
        return False

    async def _write(self, attempt: Attempt) -> Errors:
        paths: Mapping[Digest, str] = {}
        if attempt.tips:
            paths = await self._outgoing.pointed_to(self._register, attempt.tips, self._with_files)
        missing = {name: path for name, path in paths.items() if name not in self._register.files}
        error = await self._upload_all(paths.keys() - missing.keys(), paths)
        if error:
            return dict.fromkeys(attempt.writes, error)
        if missing:
            await self._allow_missing_files()

        failed = await self._push_in_pieces(attempt)
        written = {each.new for each in attempt.writes if each not in failed} - {ZERO_OID}
        if written:
            self.missing |= missing
            self._known |= written
            self._with_files |= written
        if failed and attempt.tips:
            attempt.missing = missing.keys()
            attempt.size_bytes = await self._size(attempt.tips)
        return failed

    async def _allow_missing_files(self) -> None:
        """Another cluster would refuse the pointers to files that this one lacks (L4)."""
        self._check()
        if not self._remote.push_options and await self._targets.is_gitquorum(self._remote):
            self._remote = replace(self._remote, push_options=(MISSING_FILES_OPTION,))

    async def _upload_all(
        self, names: Collection[Digest], paths: Mapping[Digest, str]
    ) -> MirrorFailed | None:
        """A ref needs all of its files, so none is sent while one of them is paused."""
        failed = self._failures.files
        for name in failed:
            if name in names and self._failures.is_file_paused(name, self._now()):
                return failed[name].error
        return await self._upload(sorted(names, key=lambda name: (name not in failed, name)), paths)

    async def _upload(
        self, names: Sequence[Digest], paths: Mapping[Digest, str]
    ) -> MirrorFailed | None:
        """Uploads files in order. Returns the error of the first one that fails."""
        for first in range(0, len(names), FILES_PER_BATCH):
            self._check()
            batch = names[first : first + FILES_PER_BATCH]
            files = [self._register.files[name].file for name in batch]
            began_at = self._now()
            try:
                await self._targets.upload(self._remote, files, self._read)
            except MirrorFailed as error:
                if error.file is None:
                    raise
                await self._check_target(error)
                self._failures.on_file_failed(error, paths[error.file], began_at, self._now())
                return error.with_traceback(None)
            for name in batch:
                self._failures.files.pop(name, None)
        return None

    async def _push_in_pieces(self, attempt: Attempt) -> Errors:
        """Halves the size of the pieces whenever the target finds a push too large."""
        piece = await self._next_piece(attempt)
        while True:
            writes = [RefWrite(PIECE_PREFIX + piece, ZERO_OID, piece)] if piece else attempt.writes
            failed = await self._push(writes)
            if piece and not failed:
                self._known.add(piece)
                self._pieces.add(piece)
                piece = await self._next_piece(attempt)
                continue

            error = failed.get(writes[0])
            if error and error.status == HTTPStatus.REQUEST_ENTITY_TOO_LARGE and attempt.tips:
                size = await self._size({piece} if piece else attempt.tips)
                attempt.piece_bytes = min(attempt.piece_bytes, max(size // 2, SMALL_BYTES))
                # Several refs are split first, because the others may fit without pieces.
                smaller = await self._next_piece(attempt) if len(attempt.writes) == 1 else None
                if smaller and smaller != piece:
                    piece = smaller
                    continue
            elif piece:  # the target may refuse temporary refs, and accept the whole push later
                attempt.piece_bytes = PIECE_BYTES
            return dict.fromkeys(attempt.writes, error) if piece and error else failed

    async def _next_piece(self, attempt: Attempt) -> Oid | None:
        is_reduced = attempt.piece_bytes < PIECE_BYTES
        if not attempt.tips or not (is_reduced or self._register.pack_bytes > attempt.piece_bytes):
            return None
        return await self._outgoing.next_piece(
            self._register, attempt.tips, self._known, attempt.piece_bytes
        )

    async def _push(self, writes: Sequence[RefWrite]) -> Errors:
        if ambiguous := self._ambiguous(writes):
            others = [each for each in writes if each not in ambiguous]
            return ambiguous | (await self._push(others) if others else {})
        self._check()
        try:
            refused = await self._outgoing.push(self._register, self._remote, writes)
        except MirrorFailed as error:
            await self._check_target(error)
            return dict.fromkeys(writes, error.with_traceback(None))
        return {
            each: MirrorFailed(Cause.REFS_REFUSED, refused[each.ref])
            for each in writes
            if each.ref in refused
        }

    def _ambiguous(self, writes: Sequence[RefWrite]) -> Errors:
        return {
            each: MirrorFailed(Cause.TARGET_UNSUITABLE, reason)
            for each in writes
            if (reason := self._ambiguity(each))
        }

    def _ambiguity(self, write: RefWrite) -> str | None:
        """git takes even a full name for an abbreviation, so a tag named ``refs/heads/main`` at the
        target keeps it from writing that branch. The mirror does not create such a ref."""
        register = self._register
        for prefix in _IMPLIED_PREFIXES:
            if prefix + write.ref in self._their_refs:
                return (
                    f"the target also has {prefix}{write.ref}, which git takes for it: delete that"
                )
            if write.lease == ZERO_OID and write.ref.startswith(f"{prefix}refs/"):
                other = write.ref.removeprefix(prefix)
                if other == register.head or other in register.refs or other in self._their_refs:
                    return f"git would take it for {other} at the target: rename it"
        return None

    async def _check_target(self, error: MirrorFailed) -> None:
        """Raises if an error concerns the whole target. It concerns only what was sent if the
        target still lists its refs, and has not asked for a pause."""
        if error.retry_after_s or error.status == HTTPStatus.TOO_MANY_REQUESTS:
            raise error
        self._check()
        await self._targets.refs(self._remote, None)

    async def _size(self, tips: Collection[Oid], without: Collection[Oid] = ()) -> int:
        return await self._outgoing.size(self._register, tips, self._known.union(without))

    async def _shared_size(self, old: Oid, new: Oid) -> int:
        """Excluding ``old`` would miss the files that an amended commit has kept."""
        return await self._size({old}) + await self._size({new}) - await self._size({old, new})

    def _cleanup(self) -> list[RefWrite]:
        return [RefWrite(PIECE_PREFIX + oid, oid, ZERO_OID) for oid in sorted(self._pieces)]


def _is_obstacle(write: RefWrite, head: str) -> bool:
    """A deletion may make room for a new ref, as that of ``a`` does for ``a/b``."""
    is_nested = head.startswith(f"{write.ref}/") or write.ref.startswith(f"{head}/")
    return is_nested and write.new == ZERO_OID


def _groups(writes: Sequence[RefWrite], head: str) -> Iterator[list[RefWrite]]:
    obstacles: list[RefWrite] = []
    default: list[RefWrite] = []
    deletions: list[RefWrite] = []
    updates: list[RefWrite] = []
    for write in sorted(writes):
        if write.ref == head:
            default.append(write)
        elif write.new != ZERO_OID:
            updates.append(write)
        elif _is_obstacle(write, head):
            obstacles.append(write)
        else:
            deletions.append(write)
    for group in (obstacles, default, deletions, updates):
        for first in range(0, len(group), REFS_PER_PUSH):
            yield group[first : first + REFS_PER_PUSH]
