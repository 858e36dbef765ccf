"""Queues "notes": synced versions, late certificates and transaction records. These writes need no
fsync of their own.

Losing a note breaks no promise. After a crash, replay recovers the synced versions, and peers
supply the certificates. Transaction records are only informational. So notes simply join the next
transaction. Until then this process reads them from the queue, so it always sees its own notes. A
newer note replaces an older note with the same key.

Contract: the event loop adds and reads notes. The writer calls ``drain``, then ``written`` or
``put_back``.
"""

from dataclasses import dataclass, field
from threading import Lock

from node.common.ports.errors import DiskRefused
from node.common.ports.journal import TransactionRecord
from node.protocol.model.certificate import Certificate
from node.protocol.model.ids import RepoId, TxnId


@dataclass(slots=True)
class Notes:
    synced: dict[RepoId, int] = field(default_factory=dict)
    certificates: dict[tuple[RepoId, int], Certificate] = field(default_factory=dict)
    transactions: dict[TxnId, TransactionRecord] = field(default_factory=dict)

    def __len__(self) -> int:
        return len(self.synced) + len(self.certificates) + len(self.transactions)


class Deferred:
    """The queue of low-priority writes ("notes"). A note stays in the queue until it is durable."""

    def __init__(self, waiting_max: int) -> None:
        self._waiting_max = waiting_max
        self._lock = Lock()
        self._waiting = Notes()
        self._writing = Notes()

    def __len__(self) -> int:
        with self._lock:
            return len(self._waiting)

    def note_synced(self, repository: RepoId, version: int) -> None:
        with self._lock:
            self._check_room(repository not in self._waiting.synced)
            _raise_to(self._waiting.synced, repository, version)

    def note_certificate(self, certificate: Certificate) -> None:
        key = (certificate.repository, certificate.position.version)
        with self._lock:
            self._check_room(key not in self._waiting.certificates)
            self._waiting.certificates.setdefault(key, certificate)

    def note_transaction(self, record: TransactionRecord) -> None:
        with self._lock:
            self._check_room(record.txn not in self._waiting.transactions)
            self._waiting.transactions[record.txn] = record

    def synced(self, repository: RepoId) -> int:
        """Returns the highest synced version that is queued for the repository, or else 0."""
        with self._lock:
            return max(
                self._writing.synced.get(repository, 0), self._waiting.synced.get(repository, 0)
            )

    def transaction(self, txn: TxnId) -> TransactionRecord | None:
        with self._lock:
            return self._waiting.transactions.get(txn) or self._writing.transactions.get(txn)

    def drain(self) -> Notes:
        """Returns all waiting notes for writing. They stay visible until ``written`` is called."""
        with self._lock:
            self._writing = self._waiting
            self._waiting = Notes()
            return self._writing

    def written(self) -> None:
        """Forgets the notes that ``drain`` returned, because they are now durable."""
        with self._lock:
            self._writing = Notes()

    def put_back(self) -> None:
        """Requeues the drained notes after a failed write.
        Notes that were added in the meantime take precedence."""
        with self._lock:
            newer = self._waiting
            self._waiting = self._writing
            self._writing = Notes()

            for repository, version in newer.synced.items():
                _raise_to(self._waiting.synced, repository, version)
            for key, certificate in newer.certificates.items():
                self._waiting.certificates.setdefault(key, certificate)
            self._waiting.transactions.update(newer.transactions)

    def _check_room(self, grows: bool) -> None:
        if grows and len(self._waiting) >= self._waiting_max:
            raise DiskRefused(
                f"journal overloaded: {self._waiting_max} deferred writes are queued; "
                "try again later"
            )

    def __repr__(self) -> str:
        return f"<Deferred {len(self._waiting)} waiting, {len(self._writing)} being written>"


def _raise_to(versions: dict[RepoId, int], repository: RepoId, version: int) -> None:
    versions[repository] = max(version, versions.get(repository, 0))
