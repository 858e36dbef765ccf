"""The lines that lead from a push to its pull request. They come from this node's own copy, and
their absence or failure changes nothing about the push."""

import asyncio
from collections.abc import Sequence
from contextlib import suppress

from api.outpost_routing import region_of
from node.common.ports.errors import NodeError
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.model.ids import ZERO_OID, RefName
from node.protocol.model.names import RepositoryName
from node.protocol.model.register import Register
from node.records.access.rules import Credential, Right
from node.service.facade import Service
from node.service.workers.links import Links
from node.service.write.command import Command

REFS_MAX = 3
"""A push of more refs is a copy or a script's, and gets no hints."""
WAIT_S = 0.1
"""How long the answer to a push waits for the refs, and then for the open requests."""
REQUESTS_MAX = 3
"""How many of a branch's open requests are named."""

_HEADS = "refs/heads/"


async def hints(
    service: Service,
    name: RepositoryName,
    by: Credential,
    commands: Sequence[Command],
    outcome: Outcome,
    site_url: str,
) -> str:
    """An outpost gives none, because its branches are not at home yet."""
    if len(commands) > REFS_MAX or region_of(name):
        return ""
    branches = [each for each in commands if each.ref.startswith(_HEADS) and not each.deletes]
    register = service.reads.peek(name)
    if not (branches and register):
        return ""

    refused = {ref for ref, _ in outcome.rejections}
    is_committed = outcome.kind is OutcomeKind.COMMITTED
    written = [each for each in branches if is_committed and each.ref not in refused]
    lines: list[str] = []
    for each in branches:
        if each.ref in refused and each.old != ZERO_OID:
            with suppress(NodeError, TimeoutError):
                async with asyncio.timeout(WAIT_S):
                    lines += await _instead(service, register, by, each)
    lines += await _links(service, register, written, site_url)
    return "\n".join(lines)


async def _links(
    service: Service, register: Register, written: Sequence[Command], site_url: str
) -> list[str]:
    default = register.refs.get(register.head)
    topics = [each for each in written if each.ref != register.head]
    if not (default and topics):
        return []
    links = Links(str(service.access.state.lists.named(register)), root=site_url)
    heads = {each.ref.removeprefix(_HEADS) for each in topics}
    opened = {}
    # The page for a new request leads to an open one, so its link is right in any case.
    with suppress(NodeError, TimeoutError):
        async with asyncio.timeout(WAIT_S):
            opened = await service.pulls.advice.open_numbers(register, heads)
    lines = []
    for each in topics:
        branch = each.ref.removeprefix(_HEADS)
        for number in opened.get(branch, [])[:REQUESTS_MAX]:
            lines += [
                f"See pull request #{number} for {branch}:",
                f"  {links.pull(number)}",
            ]
        if branch not in opened and each.new != default.oid:
            lines += [f"Open a pull request for {branch}:", f"  {links.new_pull(branch)}"]
    return lines


async def _instead(
    service: Service, register: Register, by: Credential, refused: Command
) -> list[str]:
    who = await service.access.require(by, Right.WRITE, register.repository)
    if not service.pulls.advice.needs_request(register, who, RefName(refused.ref)):
        return []
    return [
        f"To propose these commits for {refused.ref.removeprefix(_HEADS)}, push them to a new "
        "branch, and follow the link that it prints:",
        f"  git push origin {refused.new[:12]}:{_HEADS}change-{refused.new[:7]}",
    ]
