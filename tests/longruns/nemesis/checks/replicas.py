"""The final checks: replicas are equal, certificates are valid, acknowledged objects are readable,
and git fsck passes.

The running nodes are checked over HTTP first, and their disks after they have stopped.
"""

import asyncio
import subprocess
import time
from base64 import b64decode
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import msgspec
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey

from node.protocol.model.certificate import Certificate, SignedVote
from node.protocol.model.handover import Handover
from node.protocol.model.ids import Ballot, Digest, NodeId, Position, RepoId
from node.protocol.model.metadata_refs import METADATA_PREFIX, is_metadata
from node.protocol.model.quorum import VoterSet
from tests.longruns.nemesis.checks.chains import Change
from tests.longruns.nemesis.faulty_cluster import PATIENCE_S, REPLICAS, FaultyCluster, number_of
from tests.longruns.nemesis.history import ZERO, Operation, Outcome
from tests.support.cluster.harness import GIT, git_environment, refs_of

FSCK = [
    word
    for sin in ("badTimezone", "missingSpaceBeforeDate", "zeroPaddedFilemode")
    for word in ("-c", f"fsck.{sin}=ignore")
]
LOCAL = {"X_Gitquorum_Consistency": "local"}


@dataclass
class Replica:
    """One node's local view of a repository."""

    version: int
    digest: str
    head: str
    refs: dict[str, str]
    changes: list[Change]
    certificates: list[dict[str, Any] | None]
    handovers: dict[int, Handover]
    """The handovers, keyed by version."""


@dataclass
class FinalChecks:
    """The results of the final checks. ``corrupt`` holds descriptions of the damage."""

    replicas: dict[str, dict[int, Replica]] = field(default_factory=dict)
    folders: dict[str, str] = field(default_factory=dict)
    corrupt: list[str] = field(default_factory=list)
    unequal: list[str] = field(default_factory=list)
    certificates: int = 0
    certificates_missing: int = 0
    objects: int = 0
    read_replicas: int = 0

    @property
    def chains(self) -> dict[str, list[Change]]:
        """The longest history of each repository."""
        return {
            name: max((each.changes for each in held.values()), key=len, default=[])
            for name, held in self.replicas.items()
        }


async def settled(cluster: FaultyCluster, repositories: Iterable[str]) -> list[str]:
    """Waits until all replicas of each repository are up to date.
    On a timeout, describes the repositories that still lag."""
    give_up_at = time.monotonic() + PATIENCE_S
    left = list(repositories)
    stand: dict[str, Any] = {}
    while left and time.monotonic() < give_up_at:
        still = []
        for name in left:
            found = [
                (await cluster.get(number, f"/repos/{name}/replicas", **LOCAL))[1] or {}
                for number in cluster.members
            ]
            stand[name] = [
                [
                    (each["node_id"], each["state"], each["version"], each["applied"])
                    for each in one.get("replicas", [])
                ]
                for one in found
            ]
            if not all(
                one and all(state == "current" for _, state, _, _ in one) for one in stand[name]
            ):
                still.append(name)
        left = still
        if left:
            await asyncio.sleep(0.5)
    behind = [
        f"{name} is not current everywhere after {PATIENCE_S:g} s: {stand[name]}" for name in left
    ]
    lacking = await cluster.lacking_history(cluster.members, PATIENCE_S)
    return behind + [f"node-{number} lacks history after {PATIENCE_S:g} s" for number in lacking]


async def look(cluster: FaultyCluster, repositories: Iterable[str]) -> FinalChecks:
    """Fetches and compares the replicas of every running node."""
    seen = FinalChecks()
    keys = {node.name: [node.key] for node in cluster.nodes.values()}
    for name in repositories:
        status, where = await cluster.answered(cluster.members[0], f"/repos/{name}/voters")
        if status != 200 or len(where["voters"]) != REPLICAS or where["voters"] != where["target"]:
            seen.unequal.append(f"{name} is not where it belongs: {where}")
        if status != 200:
            continue
        seen.folders[name] = f"{where['id']}.git"
        replicas = {
            number: await _replica(cluster, number, name)
            for number in map(number_of, where["voters"])
        }
        seen.replicas[name] = {
            number: each for number, each in replicas.items() if each is not None
        }
        missing = [number for number, each in replicas.items() if each is None]
        if missing:
            seen.unequal.append(f"{name} is not served by {missing}")
        states = {
            (each.version, each.digest, each.head, tuple(sorted(each.refs.items())))
            for each in seen.replicas[name].values()
        }
        if len(states) > 1:
            seen.unequal.append(f"{name} differs: {states}")
        for number, each in seen.replicas[name].items():
            await asyncio.to_thread(
                _certified, seen, keys, name, number, each, VoterSet.of(where["voters"])
            )
    return seen


async def _replica(cluster: FaultyCluster, number: int, name: str) -> Replica | None:
    status, shown = await cluster.answered(number, f"/repos/{name}", **LOCAL)
    if status != 200:
        return None
    _, table = await cluster.answered(number, f"/repos/{name}/refs?limit=1000", **LOCAL)
    while table["next"]:
        _, page = await cluster.answered(
            number, f"/repos/{name}/refs?limit=1000&cursor={table['next']}", **LOCAL
        )
        table = page | {"refs": table["refs"] + page["refs"]}
    found: list[dict[str, Any]] = []
    while True:
        status, page = await cluster.answered(
            number, f"/repos/{name}/history?since={len(found)}&limit=200", **LOCAL
        )
        if status != 200:
            return None
        found += page["changes"]
        if page["next"] is None:
            break
    return Replica(
        shown["version"],
        shown["digest"],
        shown["head"],
        {each["name"]: each["oid"] for each in table["refs"]},
        [Change.of_json(each) for each in found],
        [each["certificate"] for each in found],
        {
            each["version"]: msgspec.convert(each["handover"], Handover)
            for each in found
            if each["kind"] == "handover"
        },
    )


# ---------------------------------------------------------------- certificates


def _certified(
    seen: FinalChecks,
    keys: Mapping[str, Sequence[str]],
    name: str,
    number: int,
    replica: Replica,
    last: VoterSet,
) -> None:
    """Verifies certificates offline, using only public keys. This check uses OpenSSL, whereas the
    nodes use libsodium. A change may lack a certificate: a node that merely inferred the commit
    obtains the certificate only when it needs one."""
    voters = next((each.old for each in replica.handovers.values()), last)

    def verify(node: NodeId, message: bytes, signature: bytes) -> bool:
        for key in keys.get(node, ()):
            try:
                Ed25519PublicKey.from_public_bytes(b64decode(key)).verify(signature, message)
            except InvalidSignature:
                continue
            return True
        return False

    for change, data in zip(replica.changes, replica.certificates, strict=True):
        deciders = voters
        if handover := replica.handovers.get(change.version):
            objection = handover.objection(voters)
            if objection:
                seen.corrupt.append(
                    f"handover of {name} version {change.version} on node-{number}: {objection}"
                )
            voters = handover.new
        if data is None:
            seen.certificates_missing += 1
            continue
        seen.certificates += 1
        certificate = _certificate(data)
        flaw = certificate.flaw(deciders, verify)
        if (certificate.position.version, certificate.position.digest) != (
            change.version,
            change.digest,
        ):
            flaw = "it is of another change"
        if flaw:
            seen.corrupt.append(
                f"certificate of {name} version {change.version} on node-{number}: {flaw}"
            )
    if voters.nodes != last.nodes:
        seen.corrupt.append(
            f"the history of {name} on node-{number} leads to {voters.nodes}, not to {last.nodes}"
        )


def _certificate(data: Mapping[str, Any]) -> Certificate:
    def vote(each: Mapping[str, Any]) -> SignedVote:
        return SignedVote(
            NodeId(each["node_id"]), each["incarnation"], b64decode(each["signature"])
        )

    number, _, rest = data["ballot"].partition(".")
    node, _, attempt = rest.rpartition(".")
    return Certificate(
        RepoId(data["repository"]),
        Digest(data["voters"]),
        data["quorum"],
        Position(data["version"], Digest(data["digest"])),
        Ballot(int(number), NodeId(node), int(attempt)),
        tuple(vote(each) for each in data["votes"]),
        vote(data["decision"]),
    )


# ---------------------------------------------------------------- disks


def look_at_disks(
    cluster: FaultyCluster, seen: FinalChecks, acknowledged: Mapping[str, set[str]]
) -> None:
    """Checks the disks of stopped nodes.
    All objects reachable from the ``acknowledged`` oids must be readable."""
    for name, replicas in seen.replicas.items():
        metadata = set()
        for number, replica in replicas.items():
            bare = cluster.nodes[number].place.data / seen.folders[name]
            metadata.add(_git(bare, "for-each-ref", METADATA_PREFIX).stdout)
            seen.corrupt += [
                f"{name} on node-{number}: {what}"
                for what in _flaws(bare, replica, acknowledged.get(name, set()))
            ]
            seen.objects += len(acknowledged.get(name, ()))
        if len(metadata) > 1:
            seen.corrupt.append(f"the hidden refs of {name} differ between the disks: {metadata}")
        if cluster.far and replicas:
            _look_at_read_replicas(cluster, seen, name, acknowledged.get(name, set()))


def _look_at_read_replicas(
    cluster: FaultyCluster, seen: FinalChecks, name: str, acknowledged: set[str]
) -> None:
    """Checks that a read replica matches the voters.
    A read in the second region has updated it since the last change."""
    folders = {
        number: cluster.nodes[number].place.data / seen.folders[name] for number in cluster.far
    }
    voter = next(iter(seen.replicas[name].values()))
    flaws = {
        number: list(_flaws(bare, voter, acknowledged))
        for number, bare in folders.items()
        if bare.is_dir()
    }
    seen.read_replicas += len(flaws)
    # One correct copy is enough, because an extra copy made during an outage may be stale.
    if all(flaws.values()):
        seen.corrupt.append(f"{name} has no correct read replica: {flaws}")


def _flaws(bare: Path, replica: Replica, acknowledged: set[str]) -> Iterable[str]:
    fsck = _git(bare, *FSCK, "fsck", "--full", "--strict", "--no-progress", "--no-dangling")
    if fsck.returncode or "error" in fsck.stderr or "missing" in fsck.stdout:
        yield f"git fsck: {fsck.stdout[-400:]} {fsck.stderr[-400:]}"
    stored = refs_of(_git(bare, "show-ref").stdout)
    table = {ref: oid for ref, oid in stored.items() if not is_metadata(ref)}
    if table != replica.refs:
        yield f"stock git finds {table}, the register holds {replica.refs}"
    head = _git(bare, "symbolic-ref", "HEAD").stdout.strip()
    if head != replica.head:
        yield f"HEAD is {head}, not {replica.head}"
    if acknowledged:
        walked = _git(
            bare,
            "rev-list",
            "--objects",
            "--quiet",
            "--stdin",
            text="\n".join(sorted(acknowledged)),
        )
        if walked.returncode:
            yield (
                "an acknowledged object, or one that it needs, cannot be read: "
                f"{walked.stderr[-400:]}"
            )


def _git(bare: Path, *arguments: str, text: str = "") -> subprocess.CompletedProcess[str]:
    command = [GIT, "-c", "safe.directory=*", *arguments]
    return subprocess.run(
        command,
        cwd=bare,
        env=git_environment(),
        input=text,
        capture_output=True,
        text=True,
        check=False,
        timeout=300,
    )


def acknowledged(operations: Sequence[Operation], chain: Sequence[Change]) -> set[str]:
    """Returns the oids of the pushes acknowledged since the repository was last created.
    A deletion removes earlier pushes."""
    since = max((change.version for change in chain if change.kind == "create"), default=0)
    return {
        update.new
        for each in operations
        if each.outcome is Outcome.COMMITTED
        and each.writes
        and (each.version is None or each.version > since)
        for update in each.updates
        if update.new != ZERO
    }
