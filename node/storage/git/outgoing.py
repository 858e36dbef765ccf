"""Runs git for push mirrors: finds what an update needs, and pushes it.

git runs in an empty git directory with the repository's objects, so it sees none of the
repository's refs, hooks or configuration. The token is in its environment, and never among its
arguments.
"""

import os
import re
from bisect import bisect_right
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping, Sequence
from pathlib import Path
from typing import IO

from node.common.net.mirror_tokens import authorization, quoted
from node.common.net.proxies import BadProxy, proxy_address
from node.common.ports.errors import PackRefused
from node.common.ports.mirrors import Cause, MirrorFailed, RefWrite, Remote
from node.common.text.printable import printable
from node.protocol.model.ids import ZERO_OID, Digest, Oid
from node.protocol.model.lfs import SIZES
from node.protocol.model.names import PUSH_MIRROR_HEADER
from node.protocol.model.register import Register
from node.storage.git.packs.pieces import sampled
from node.storage.git.packs.scratch_repository import ScratchRepository, in_scratch
from node.storage.git.process import Git, Spawned, pack_bytes_in
from node.storage.git.read import lfs_pointers
from node.storage.git.read.upload_pack import NICE
from node.storage.git.receive.index_pack import objects_of
from node.storage.git.receive.pushed_files import LFS_URL_KEYS
from node.storage.git.repositories import Repositories

SILENCE_S = 600
"""How long a push may transfer nothing. The target is silent while it checks a large pack."""
REPORT_BYTES_MAX = 4 * 1024**2
PATH_LENGTH_MAX = 200

_SETTINGS = {
    "protocol.allow": "never",
    "protocol.http.allow": "always",
    "protocol.https.allow": "always",
    "http.followRedirects": "false",
    "http.lowSpeedLimit": "1",
    "http.lowSpeedTime": str(SILENCE_S),
    # git ignores the case of a key, so the token's ``http.extraHeader`` adds a second value.
    "http.extraheader": f"{PUSH_MIRROR_HEADER}: 1",
    "pack.threads": "1",
}
_CERTIFICATES = {"SSL_CERT_FILE": "GIT_SSL_CAINFO", "SSL_CERT_DIR": "GIT_SSL_CAPATH"}
"""The node's variables for a private CA, and git's names for them."""
_HTTP_STATUS = re.compile(r"^error: RPC failed; HTTP ([3-5][0-9][0-9])", re.MULTILINE)
"""git reports the status of a failed request only in this line."""


class DiskOutgoing:
    """Implements ``ports.Outgoing``."""

    def __init__(self, git: Git, repositories: Repositories) -> None:
        self._git = git
        self._find = repositories.locations.need

    async def descends(self, register: Register, old: Oid, new: Oid) -> bool:
        def work(scratch: ScratchRepository) -> bool:
            if scratch.git(["cat-file", "--batch-check=%(objecttype)"], [old]) != "commit":
                return False
            return not scratch.git(["rev-list", "--max-count=1", "--stdin"], [old, f"^{new}"])

        return await self._query(register, work)

    async def pointed_to(
        self, register: Register, tips: Collection[Oid], known: Collection[Oid]
    ) -> dict[Digest, str]:
        def work(scratch: ScratchRepository) -> dict[Digest, str]:
            # The list goes through a file, because it may not fit into memory.
            small = f"--filter=blob:limit={SIZES.stop}"
            listing = ["rev-list", "--objects", small, "--stdin"]
            path = scratch.folder / "objects.txt"

            def save(output: IO[bytes]) -> None:
                with path.open("wb") as file:
                    file.writelines(output)

            scratch.read(listing, save, _range(scratch, tips, known))
            pointers = lfs_pointers.among(scratch, (oid for oid, _ in _named_objects(path)))
            return {
                pointers[oid]: printable(name[-PATH_LENGTH_MAX:])
                for oid, name in _named_objects(path)
                if oid in pointers
            }

        return await self._query(register, work)

    async def has_lfs_url(self, register: Register) -> bool:
        head = register.refs.get(register.head)
        if head is None:
            return False
        command = ["config", "--no-includes", "--blob", f"{head.oid}:.lfsconfig", "--name-only"]
        command += ("--get-regexp", LFS_URL_KEYS)
        try:
            return bool(await self._query(register, lambda scratch: scratch.git(command)))
        except PackRefused:  # the file is absent or malformed, or has no such key
            return False

    async def size(self, register: Register, tips: Collection[Oid], known: Collection[Oid]) -> int:
        def work(scratch: ScratchRepository) -> int:
            return scratch.disk_usage(_range(scratch, tips, known))

        return await self._query(register, work)

    async def next_piece(
        self, register: Register, tips: Collection[Oid], known: Collection[Oid], bytes_max: int
    ) -> Oid | None:
        def work(scratch: ScratchRepository) -> Oid | None:
            excluded = _range(scratch, (), known)

            def size(*wanted: Oid) -> int:
                return scratch.disk_usage([*wanted, *excluded])

            if size(*tips) <= bytes_max:
                return None
            oldest_first = ["rev-list", "--topo-order", "--reverse", "--stdin"]
            commits = scratch.read(oldest_first, sampled, [*tips, *excluded])
            if len(commits) < 2:
                return None
            return commits[max(bisect_right(commits, bytes_max, key=size) - 1, 0)]

        return await self._query(register, work)

    async def push(
        self, register: Register, remote: Remote, writes: Sequence[RefWrite]
    ) -> Mapping[str, str]:
        git = self._git
        try:
            proxy = proxy_address(remote.url)
        except BadProxy as error:
            raise MirrorFailed(Cause.TARGET_UNREACHABLE, str(error)) from None
        header = f"Authorization: {authorization(remote.token, remote.user)}"
        settings = _SETTINGS | {"http.extraHeader": header, "http.proxy": proxy}
        extra = {ours: os.environ[name] for name, ours in _CERTIFICATES.items() if os.getenv(name)}
        extra["GIT_DIR"] = git.empty_git_dir(register.object_format)
        command = ["push", "--porcelain", "--no-verify"]
        command += (f"--push-option={option}" for option in remote.push_options)
        command += (f"--force-with-lease={each.ref}:{_value(each.lease)}" for each in writes)
        command += ("--", remote.url, *(f"{_value(each.new)}:{each.ref}" for each in writes))

        def spawn() -> Spawned:
            folder = self._find(register.name)
            spawned = git.spawn(
                command,
                git.environment(settings, extra | objects_of(folder, None)),
                folder,
                nice=NICE,
                stored_bytes=pack_bytes_in(folder / "objects"),
                index_bytes=pack_bytes_in(folder / "objects", ".idx"),
            )
            spawned.began_at = None  # its run time depends on the other host
            git.memory.add(spawned)
            return spawned

        async with await git.start(spawn) as process:
            process.end_input()
            report = bytearray()
            while piece := await process.read():
                report += piece[: max(0, REPORT_BYTES_MAX - len(report))]
            _, errors = await process.wait()
        return _refused(remote, writes, report.decode(errors="replace"), errors)

    def _query[T](self, register: Register, work: Callable[[ScratchRepository], T]) -> Awaitable[T]:
        def borrowing(scratch: ScratchRepository) -> T:
            scratch.borrow(self._find(register.name))
            return work(scratch)

        return in_scratch(self._git, register.object_format, NICE, borrowing)


def _range(scratch: ScratchRepository, tips: Collection[Oid], known: Collection[Oid]) -> list[str]:
    return [*tips, *(f"^{oid}" for oid in scratch.present(known))]


def _named_objects(listing: Path) -> Iterator[tuple[Oid, str]]:
    with listing.open(encoding="utf-8", errors="replace", newline="\n") as lines:
        for line in lines:
            oid, _, name = line.removesuffix("\n").partition(" ")
            yield Oid(oid), name


def _value(oid: Oid) -> str:
    return "" if oid == ZERO_OID else oid


def _refused(
    remote: Remote, writes: Sequence[RefWrite], report: str, errors: str
) -> dict[str, str]:
    """Reads the output of ``--porcelain``. A ref counts as written only if git says so."""
    outcomes: dict[str, tuple[str, str]] = {}
    for line in report.split("\n"):
        fields = line.split("\t", 2)
        if len(fields) == 3:
            flag, refspec, summary = fields
            outcomes.setdefault(refspec.rpartition(":")[2], (flag, summary))

    lines = [line.strip() for line in errors.splitlines()]
    remarks = " ".join(line.removeprefix("remote:") for line in lines if line.startswith("remote:"))
    if found := _HTTP_STATUS.search(errors):
        status = int(found[1])
        cause = Cause.of_outage(status) or Cause.REFS_REFUSED
        raise MirrorFailed(cause, f"status {status}", status=status)
    is_unanswered = any(text.startswith("[remote failure]") for _, text in outcomes.values())
    if is_unanswered or any(each.ref not in outcomes for each in writes):
        said = quoted(remarks or " ".join(lines), remote.token, remote.user)
        raise MirrorFailed(Cause.TARGET_FAILED, said)
    return {
        each.ref: quoted(f"{outcomes[each.ref][1]} {remarks}", remote.token, remote.user)
        for each in writes
        if outcomes[each.ref][0] == "!"
    }
