"""Deterministic inputs for the scripts: real packs, a chain of changes, and certificates signed by
two peers."""

from dataclasses import dataclass, replace
from hashlib import sha256
from pathlib import Path
from random import Random

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from node.common.crypto.keys import Keyring, public_text
from node.config import Config, Member
from node.protocol.messages import InlinePack
from node.protocol.model.certificate import Certificate, SignedVote, StatementKind
from node.protocol.model.change import Change, ChangeKind, PackRef, RefUpdate, Request
from node.protocol.model.ids import ORIGIN, ZERO_OID, Ballot, NodeId, Oid, RefName, TxnId
from node.protocol.model.names import RepositoryName
from node.protocol.model.quorum import VoterSet
from node.protocol.model.register import Register
from node.storage.git.packs.packfile import describe
from tests.support.values.git import Thing, git, history, pack_of

A = NodeId("node-1")
B = NodeId("node-2")
C = NodeId("node-3")
NAME = RepositoryName("alice", "project")
MAIN = RefName("refs/heads/main")

_KEYS = {
    node: Ed25519PrivateKey.from_private_bytes(sha256(node.encode()).digest()) for node in (A, B, C)
}
_PUBLIC = {node: (public_text(key),) for node, key in _KEYS.items()}


def keyring(node: NodeId) -> Keyring:
    return Keyring(node, _KEYS[node], _PUBLIC)


def config(data_dir: Path, nodes: tuple[NodeId, ...], **settings: object) -> Config:
    members = tuple(
        Member(id=node, url=f"http://127.0.0.1:{port}", public_keys=_PUBLIC[node])
        for port, node in enumerate(nodes, 3001)
    )
    values: dict[str, object] = {
        "access": "open",
        "free_bytes_min": 0,
        "prepare_timeout_s": 2.0,
        "abort_timeout_s": 0.2,
        **settings,
    }
    return Config(
        node_id=A, members=members, data_dir=data_dir, private_key=data_dir / "key", **values
    )  # type: ignore[arg-type]


@dataclass(frozen=True)
class Packed:
    """An indexed pack, and the git commit at its tip."""

    ref: PackRef
    inline: InlinePack
    tip: Oid

    @property
    def content(self) -> bytes:
        return self.inline.pack


def packed(
    folder: Path, label: str, *, size: int, parent: Thing | None = None
) -> tuple[Packed, Thing]:
    """Creates a git commit on top of ``parent``, with one incompressible file of ``size`` bytes."""
    things = history(1, Random(label).randbytes(size), parent)
    folder.mkdir(parents=True, exist_ok=True)
    path = folder / f"{label}.pack"
    path.write_bytes(pack_of(*things))
    name = git("index-pack", path).strip().splitlines()[-1].split()[-1]
    ref = describe(f"pack-{name}", path, path.with_suffix(".idx"))
    return Packed(
        ref,
        InlinePack(ref.sha256, path.read_bytes(), path.with_suffix(".idx").read_bytes()),
        things[-1].oid,
    ), things[-1]


class Chain:
    """Builds a chain of changes that node-2 has coordinated.
    ``certificate`` returns the signatures for any of the changes."""

    def __init__(self, voters: tuple[NodeId, ...] = (A, B, C)) -> None:
        self.voters = VoterSet.of(voters)
        self.position = ORIGIN
        self.changes: list[Change] = []
        self.register = Register(NAME.key, self.voters)
        self.by_snapshot = False
        """Whether the peer recommends a snapshot instead of the history."""
        self._main = ZERO_OID

    def create(self) -> Change:
        return self._add(
            Change(
                NAME.key,
                self.position,
                ChangeKind.CREATE,
                (self._request(),),
                str(NAME),
                self.voters,
            )
        )

    def push(self, pack: Packed, ref: RefName = MAIN) -> Change:
        old = self._main if ref == MAIN else ZERO_OID
        update = RefUpdate(ref, old, pack.tip)
        if ref == MAIN:
            self._main = pack.tip
        return self._add(
            Change(
                NAME.key, self.position, ChangeKind.UPDATE, (self._request((update,), (pack.ref,)),)
            )
        )

    def _add(self, change: Change) -> Change:
        change = replace(change, value=self.register.value_after(change))
        self.register = self.register.applied(change)
        self.changes.append(change)
        self.position = change.position
        return change

    def _request(
        self, updates: tuple[RefUpdate, ...] = (), packs: tuple[PackRef, ...] = ()
    ) -> Request:
        return Request(
            TxnId(f"chain-{len(self.changes) + 1}"), "anonymous", B, 1, updates, packs=packs
        )

    def certificate(self, change: Change) -> Certificate:
        ballot = Ballot(1, B, change.position.version)
        empty = Certificate(
            change.repository,
            self.voters.digest,
            2,
            change.position,
            ballot,
            (),
            SignedVote(B, 1, b""),
        )

        def signed(node: NodeId, kind: StatementKind) -> SignedVote:
            return SignedVote(node, 1, keyring(node).sign(empty.statement(kind, 1).encode()))

        votes = tuple(signed(node, StatementKind.YES_CHANGE) for node in (B, C))
        decision = signed(B, StatementKind.DECISION)
        return Certificate(
            change.repository, self.voters.digest, 2, change.position, ballot, votes, decision
        )
