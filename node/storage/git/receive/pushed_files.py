"""Asks git about the files in a push's commits (L4, L11). The scratch repository has the push's
pack, and borrows the repository's objects. Blocking."""

from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import suppress
from functools import partial
from typing import IO

from node.common.ports.errors import PackRefused
from node.common.ports.objects import FileVersion
from node.protocol.model.ids import Oid
from node.storage.git.packs.scratch_repository import ScratchRepository
from node.storage.git.process import READ_BYTES

LFS_URL_KEYS = r"^(lfs\.url|remote\..*\.lfsurl)$"
CONFIGS_MAX = 16
"""How many versions of ``.lfsconfig`` are read for one push."""
CONFIG_BYTES_MAX = 64 * 1024

_RAW = ("--raw", "-r", "-z", "--no-abbrev", "--no-renames")


def differences(
    old: Oid | None, new: Oid, is_wanted: Callable[[str], bool], scratch: ScratchRepository
) -> set[FileVersion]:
    """Implements ``Quarantine.differences``."""
    base = old or scratch.object_format.oid_of(b"tree", b"")
    return scratch.read(["diff-tree", *_RAW, base, new], partial(_versions, is_wanted))


def versions_between(
    tips: Collection[Oid],
    known: Collection[Oid],
    is_wanted: Callable[[str], bool],
    scratch: ScratchRepository,
) -> set[FileVersion]:
    """Implements ``Quarantine.versions_between``."""
    # With -c, a merge lists only the files that differ from all of its parents.
    command = ["log", "--ignore-missing", "--stdin", "--format=", "-c", *_RAW]
    revisions = [*tips, *(f"^{oid}" for oid in known)]
    return scratch.read(command, partial(_versions, is_wanted), revisions)


def has_file(commit: Oid, path: str, scratch: ScratchRepository) -> bool:
    """Implements ``Quarantine.has_file``."""
    if {".", ".."} & set(path.split("/")):  # git would look for a work tree
        return False
    return scratch.git(["cat-file", "--batch-check=%(objecttype)"], [f"{commit}:{path}"]) == "blob"


def lfs_urls(commits: Sequence[Oid], scratch: ScratchRepository) -> set[str]:
    """Implements ``Quarantine.lfs_urls``."""
    asked = (f"{commit}:.lfsconfig" for commit in commits)
    listing = scratch.git(["cat-file", "--buffer", "--batch-check"], asked)
    entries = [line.split() for line in dict.fromkeys(listing.splitlines())]
    blobs = [each[0] for each in entries if each[1] == "blob" and int(each[2]) <= CONFIG_BYTES_MAX]

    urls = set[str]()
    for oid in blobs[:CONFIGS_MAX]:
        command = ["config", "--no-includes", "--null", "--blob", oid, "--get-regexp", LFS_URL_KEYS]
        with suppress(PackRefused):  # the file is malformed, or has no such key
            settings = scratch.git(command).split("\0")
            urls.update(setting.partition("\n")[2] for setting in settings)
    return urls - {""}


def _versions(is_wanted: Callable[[str], bool], output: IO[bytes]) -> set[FileVersion]:
    """Parses git's raw format. Each path follows a field that ends with the new ID and a status."""
    found = set[FileVersion]()
    fields = _fields(output)
    for field in fields:
        if field.lstrip().startswith(b":"):
            path = next(fields, b"").decode(errors="surrogateescape")
            if is_wanted(path):
                found.add(FileVersion(path, Oid(field.split()[-2].decode())))
    return found


def _fields(output: IO[bytes]) -> Iterator[bytes]:
    rest = b""
    while piece := output.read(READ_BYTES):
        *fields, rest = (rest + piece).split(b"\0")
        yield from fields
