"""Asks and tells a cluster whether it was restored from another cluster's backup, and has taken
over (``catalog/restoration.py``). Functions raise ``CommandError`` and ``NodeSilent``."""

from typing import TypedDict

import msgspec

from node.cli.client.rest import get, request
from node.common.answers.recovery import RestorationState
from node.protocol.model.ids import Digest, NodeId, RepoId
from node.protocol.model.lfs import Lock
from node.records.catalog.restoration import TAKE_OVER, Restoration
from node.service.checks.restoration import restrictions
from node.service.repositories.snapshot_reports import BatchRestored, BatchToRestore, ToRestore

PATH = "/-/restoration"
UPLOAD_TIMEOUT_S = 300.0


class _Indexes(TypedDict):
    indexes: list[Digest]


class _Stored(TypedDict):
    sha256: Digest


class _Locked(TypedDict):
    refusal: str


def restoration_at(url: str) -> RestorationState:
    return get(url, PATH).require("cannot ask whether the cluster was restored", RestorationState)


def awaits_takeover(url: str) -> bool:
    return restoration_at(url)["awaits_takeover"]


def record_restoration(
    url: str, restoration: Restoration, failed: str = "nothing was restored"
) -> None:
    request(url, "PUT", PATH, body=msgspec.to_builtins(restoration)).require(failed)


def record_revocation(url: str) -> None:
    """Keeps a restore from bringing back further credentials."""
    state = restoration_at(url)
    if state["backup"] or state["awaits_takeover"]:
        record_restoration(url, Restoration(credentials_revoked=True), "nothing was revoked")


def record_takeover(url: str) -> RestorationState:
    answer = request(url, "PUT", f"{PATH}/takeover")
    return answer.require("the takeover is not confirmed", RestorationState)


def takeover_advice(state: RestorationState | None) -> str:
    """Returns what to tell the operator after a restore, or an empty string."""
    if state is None or not state["awaits_takeover"]:
        return ""
    return (
        f"Until this cluster takes over, it {restrictions(state)}.\n"
        f"Unless this is a rehearsal or a staging copy, run: {TAKE_OVER}"
    )


def former_indexes(url: str, *, local: bool = False) -> list[Digest]:
    """Returns the indexes of the cluster's former history (``catalog/former_history.py``)."""
    answer = get(url, f"{PATH}/history", local=local)
    return answer.require("the history before a restore cannot be listed", _Indexes)["indexes"]


def store_former_file(url: str, content: bytes) -> Digest:
    body = {"content": content.decode()}
    answer = request(url, "PUT", f"{PATH}/history/files", body=body, timeout_s=UPLOAD_TIMEOUT_S)
    return answer.require("the history is not restored", _Stored)["sha256"]


def record_former_indexes(url: str, indexes: list[Digest]) -> None:
    answer = request(url, "PUT", f"{PATH}/history", body={"indexes": indexes})
    answer.require("the history is not restored")


def restore_lock(url: str, repository: RepoId, lock: Lock) -> str:
    """Returns why the cluster has refused the lock, or an empty string."""
    answer = request(url, "PUT", f"{PATH}/locks/{repository}", body=msgspec.to_builtins(lock))
    return answer.require(f"the lock on {lock.path} is not restored", _Locked)["refusal"]


def restore_batch(url: str, repositories: list[ToRestore], node: NodeId | None) -> BatchRestored:
    path = f"{PATH}/repositories?node={node or ''}"
    answer = request(url, "POST", path, body=msgspec.to_builtins(BatchToRestore(repositories)))
    return msgspec.convert(answer.require("the batch is not restored"), BatchRestored)
