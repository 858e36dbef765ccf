"""Verifies snapshots before they are used. A snapshot has one page per line, both in transit and in the folder."""

from collections.abc import Iterable

import msgspec

from node.command.backup.folder import Damaged, Folder, Saved, file_of
from node.crypto.keys import read_public, verify_by
from node.protocol.messages import SnapshotPage
from node.protocol.model.ids import NodeId, RepoId
from node.protocol.model.register import Register
from node.protocol.recovery.catch_up import HistoryRefused
from node.protocol.recovery.snapshot import proved
from node.service.repositories.snapshot_reports import Signers

_PAGE = msgspec.json.Decoder(SnapshotPage)


def value_in(lines: Iterable[bytes], repository: RepoId, signers: Signers) -> Register:
    """Returns the snapshot's register. Raises ``HistoryRefused`` unless a quorum of ``signers`` committed that exact value."""

    def verify(node: NodeId, message: bytes, signature: bytes) -> bool:
        return verify_by(map(read_public, signers.keys.get(node, ())), message, signature)

    try:
        pages = [_PAGE.decode(line) for line in lines]
    except (msgspec.DecodeError, UnicodeError) as error:
        raise HistoryRefused(f"the data is not a snapshot: {error}") from error
    if not pages:
        raise HistoryRefused("the snapshot is empty")
    return proved(repository, pages, lambda voters, certificate: certificate.flaw(voters, verify)).register


def saved_value(folder: Folder, repository: RepoId, saved: Saved, signers: Signers) -> Register:
    """Raises ``Damaged``."""
    file = file_of(saved.snapshot, "snapshot")
    folder.check(file)
    try:
        with (folder.path / file).open("rb") as lines:
            register = value_in(lines, repository, signers)
    except HistoryRefused as error:
        raise Damaged(file, f"failed verification: {error}") from error
    if register.position != saved.position:
        raise Damaged(file, f"is not version {saved.position.version}")
    return register
