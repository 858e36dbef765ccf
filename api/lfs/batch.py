"""``POST objects/batch``: git-lfs lists files, and receives an upload or download URL for each.
``action`` builds such a URL with its credential.

Reference: https://github.com/git-lfs/git-lfs/blob/main/docs/api/batch.md
"""

from typing import Annotated, Any, Literal

import msgspec

from api.freshness import CONSISTENCY_HEADER
from api.incomplete import require_complete
from api.lfs.call import Call, shown
from api.lfs.problems import problem_of
from api.outpost_routing import region_of
from api.problems import problem
from api.site import base_url
from node.cluster.replica.transfer.availability import REPAIR_ADVICE
from node.protocol.model.ids import Digest
from node.protocol.model.lfs import LargeFile
from node.protocol.model.names import RepositoryName
from node.protocol.model.register import Register
from node.records.access.credentials.tickets import LIFETIME_S
from node.records.access.rules import Credential, Right, sign_in_needed
from node.records.pulls.allowance import uploads_to
from node.service.access.authorizer import Access
from node.service.read.reads import Consistency

FILES_MAX = 1000
"""The maximum number of files in one batch. git-lfs sends 100 at a time."""
RIGHTS = {"download": Right.FETCH, "upload": Right.PROPOSE}
"""The permission that a download or an upload requires."""

_SKIPS_OUTPOST = {CONSISTENCY_HEADER: Consistency.LINEARIZABLE.value}


class _Named(msgspec.Struct, frozen=True):
    oid: Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{64}\Z")]
    size: Annotated[int, msgspec.Meta(ge=0, le=2**53)]


class _Batch(msgspec.Struct, frozen=True):
    operation: Literal["download", "upload"]
    objects: Annotated[list[_Named], msgspec.Meta(max_length=FILES_MAX)]
    transfers: list[str] | None = None
    hash_algo: Literal["sha256", ""] = "sha256"


async def batch(call: Call) -> None:
    await call.admit(Right.FETCH)
    asked = await call.json(_Batch)
    await call.admit(RIGHTS[asked.operation], asked.operation, read=True)
    if asked.transfers and "basic" not in asked.transfers:
        raise problem("invalid-request", "only the basic transfer adapter is supported")

    if asked.operation == "upload":
        register = await call.newest_register()
    else:
        register = await call.register()
    files = [LargeFile(Digest(each.oid), each.size) for each in asked.objects]
    link = action(
        call.service.access,
        call.by,
        call.name,
        asked.operation,
        base_url(call.exchange.config, call.exchange.scope),
        *shown(call.exchange.scope),
    )
    at_home = set[Digest]()
    if asked.operation == "upload":
        refusals = await _uploads(call, register, files)
    else:
        refusals, at_home = await _downloads(call, register, files)

    answers = []
    for file in files:
        answer: dict[str, Any] = {"oid": file.sha256, "size": file.size_bytes}
        if refusal := refusals.get(file):
            status, message = refusal
            answer["error"] = {"code": status, "message": message}
        elif file in refusals:
            transfer = {**link, "href": f"{link['href']}/objects/{file.sha256}"}
            if file.sha256 in at_home:
                transfer["header"] = link.get("header", {}) | _SKIPS_OUTPOST
            answer |= {"authenticated": True, "actions": {asked.operation: transfer}}
        answers.append(answer)
    await call.answer({"transfer": "basic", "objects": answers, "hash_algo": "sha256"})


async def _uploads(
    call: Call, register: Register, files: list[LargeFile]
) -> dict[LargeFile, tuple[int, str] | None]:
    """Returns an error for each file that is refused, and ``None`` for each file to upload.
    Omits already stored files."""
    register = await call.service.files.adopt(register, {file.sha256 for file in files}, by=call.by)
    errors = await call.service.files.offer(register, files, by=call.by)
    problems = {file: error and problem_of(error) for file, error in errors.items()}
    return {
        file: (what.kind.status, what.detail) if what else None for file, what in problems.items()
    }


async def _downloads(
    call: Call, register: Register, files: list[LargeFile]
) -> tuple[dict[LargeFile, tuple[int, str] | None], set[Digest]]:
    """Returns an error or ``None`` for each file, and the files that only home may serve, because
    this outpost cannot tell whether the client may have them."""
    require_complete(register)
    hashes = [file.sha256 for file in files]
    found = await call.service.files.relatives.find(register, hashes, call.by)
    withheld = {each for each in hashes if each in register.files} - found.keys()
    if withheld and call.by == Credential():
        proposed = uploads_to(call.service.access.state, register.repository)
        if not withheld.isdisjoint(proposed):
            raise sign_in_needed("this large file belongs to an unmerged proposal")
    at_home = set[Digest]()
    if region_of(call.name):
        at_home = withheld
        found |= {each: register.files[each].file for each in at_home}
    # ``git lfs prune --verify-remote`` deletes its copy of every file that gets an action.
    unavailable = await call.service.files.availability.check(register, found.values())
    # The whole request fails, because git-lfs never retries the error of a single file.
    unavailable.require_known()

    name = call.service.access.state.lists.shown(register)
    absent = (404, f"{name} does not have this large file: {REPAIR_ADVICE}")
    lost = (404, f"{name} has lost this large file: {REPAIR_ADVICE}")
    errors = {sha256: lost if file in unavailable.lost else None for sha256, file in found.items()}
    return {file: errors.get(file.sha256, absent) for file in files}, at_home


def action(
    access: Access, by: Credential, name: RepositoryName, direction: str, url: str, shown: str = ""
) -> dict[str, Any]:
    """Returns the LFS action (a URL and headers).
    If no ticket is issued, the action repeats the client's header ``shown``."""
    ticket = access.ticket(by, name.key, Right.WRITE if direction == "upload" else Right.READ)
    secret = f"Bearer {ticket}" if ticket else shown
    header = {"header": {"Authorization": secret}} if secret else {}
    return {"href": f"{url}/{name}.git/info/lfs", **header, "expires_in": LIFETIME_S}
