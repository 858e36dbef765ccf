"""Helpers for large files: names, pointers, uploads that bypass the API, and the settings for the
real git-lfs."""

from hashlib import sha256
from typing import Any

from node.common.ports.stored import as_bytes
from node.protocol.consensus.outcome import Outcome
from node.protocol.model.ids import Digest, NodeId
from node.protocol.model.lfs import LargeFile
from node.protocol.model.names import RepositoryName
from node.records.access.rules import Credential
from tests.support.in_process.runtime import NAME, InProcessCluster, chunks_of, stream

FILTER = {
    "GIT_CONFIG_COUNT": "2",
    "GIT_CONFIG_KEY_0": "filter.lfs.process",
    "GIT_CONFIG_VALUE_0": "git-lfs filter-process",
    "GIT_CONFIG_KEY_1": "filter.lfs.required",
    "GIT_CONFIG_VALUE_1": "true",
}
"""The settings that ``git lfs install`` writes, as environment variables for git."""


def file_of(content: bytes) -> LargeFile:
    return LargeFile(Digest(sha256(content).hexdigest()), len(content))


def pointer(content: bytes) -> bytes:
    return (
        f"version https://git-lfs.github.com/spec/v1\noid sha256:{file_of(content).sha256}\n"
        f"size {len(content)}\n"
    ).encode()


async def upload(
    cluster: InProcessCluster,
    node: NodeId,
    content: bytes,
    name: RepositoryName = NAME,
    pieces: Any = None,
) -> Outcome:
    register = await cluster.read(node, name)
    outcome: Outcome = await cluster[node].service.files.upload(
        register, file_of(content), pieces or stream(content), by=Credential()
    )
    return outcome


async def download(
    cluster: InProcessCluster,
    node: NodeId,
    content: bytes,
    name: RepositoryName = NAME,
    offset: int = 0,
) -> bytes:
    listed = (await cluster.read(node, name)).files[file_of(content).sha256]
    return await chunks_of(as_bytes(cluster[node].service.files.download(listed.file, offset)))


def sha256_of_zeros(mib: int) -> str:
    """The hash of 4 GiB is known, because computing it can take half a minute."""
    if mib == 4096:
        return "8479e43911dc45e89f934fe48d01297e16f51d17aa561d4d1c216b1ae0fcddca"
    digest = sha256()
    for _ in range(mib):
        digest.update(bytes(1024**2))
    return digest.hexdigest()
