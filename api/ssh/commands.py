"""Runs a client's SSH command.
It must match a fixed pattern, and never reaches a shell or another program (S4)."""

import re

import msgspec

from api.git import moved, reads
from api.lfs.batch import RIGHTS, action
from api.outpost_routing import nearest_for
from api.ssh.archive import archive
from api.ssh.call import Call, Failed, SshContext, not_found
from api.ssh.channel import Channel
from api.ssh.fetch import fetch_v0, fetch_v2
from api.ssh.forwarding import forward
from api.ssh.push import push
from node.cluster.peers.outages import Patience
from node.common.ports.errors import ReadUnavailable
from node.protocol.model.names import BadRepositoryName, RepositoryName
from node.records.access.credentials.expiry import warning
from node.records.access.rules import SELF, AccessRefused, Credential, Right
from node.service.health.list_gate import REFUSAL
from node.service.routing import Elsewhere, RoutedRequest
from node.service.ssh.ipc import Command

NOT_AVAILABLE = 127
"""The exit code that a shell uses for an unknown command."""

_GIT = re.compile(
    r"git[- ](upload-pack|receive-pack|upload-archive)( --home)? "
    r"""(['"]?)/?([^'"]*?)(?:\.git)?/?\3"""
)
"""SSH has no headers, so ``--home`` is how a client passes by its region's outpost."""
_GIT_RIGHTS = {
    "upload-pack": Right.FETCH,
    "receive-pack": Right.PROPOSE,
    "upload-archive": Right.READ,
}
_LFS = re.compile(
    r"""git-lfs-authenticate (['"]?)/?([^'" ]*?)(?:\.git)?/?\1 """
    r"(download|upload)(?: [0-9a-f]{64})? ?"
)


async def run(ssh_context: SshContext, command: Command, by: Credential, channel: Channel) -> None:
    try:
        with Patience(lambda awaited: channel.notify(f"gitquorum: waiting for {awaited}")):
            await _run_or_forward(ssh_context, command, by, channel)
    except Failed as failed:
        channel.exit(1, f"ERROR: {failed}")
    await channel.delivered()


async def _run_or_forward(
    ssh_context: SshContext, command: Command, by: Credential, channel: Channel
) -> None:
    if ssh_context.upstream is None:
        return await execute(ssh_context, command, by, channel)

    routing = ssh_context.upstream.routing
    retry = routing.retry()
    movable = True
    while True:
        try:
            with RoutedRequest(routing, movable=movable):
                return await execute(ssh_context, command, by, channel)
        except Elsewhere as elsewhere:
            to = elsewhere.with_traceback(None)
        try:
            return await forward(ssh_context, to, command, by, channel)
        except ReadUnavailable as error:
            if to.stand_ins:
                movable = False  # no stand-in accepts the command, so this node runs it itself
            elif not await retry.after(error):
                raise Failed(str(error)) from error


async def execute(
    ssh_context: SshContext, command: Command, by: Credential, channel: Channel
) -> None:
    """Runs the command. Raises ``Failed`` on error.
    ``Elsewhere`` can be raised only before any input or output."""
    if ssh_context.list_gate and not await ssh_context.list_gate.admits():
        raise Failed(REFUSAL)
    if found := _GIT.fullmatch(command.line):
        program, home, _, path = found.groups()
        name = await _name(ssh_context, by, path, _GIT_RIGHTS[program], at_home=bool(home))
        call = Call(ssh_context, channel, by, f"git-{program}", _GIT_RIGHTS[program], name)
        hint = await _git(call, command.protocol)
        # Only an authorized command gets this far.
        channel.exit(0, hint or moved.notice(name, channel.ssh_url))
    elif found := _LFS.fullmatch(command.line):
        _, path, direction = found.groups()
        name = await _name(ssh_context, by, path, RIGHTS[direction])
        call = Call(ssh_context, channel, by, "git-lfs-authenticate", RIGHTS[direction], name)
        await _ticket(call, direction)
        channel.exit(0)
    elif not command.line:
        channel.exit(0, await _greeting(ssh_context, by))
    else:
        channel.exit(
            NOT_AVAILABLE,
            "ERROR: this command is not available: git can only clone, fetch, push and archive",
        )


async def _git(call: Call, protocol: str) -> str:
    """Runs a git program, and returns a hint for the user or an empty string."""
    if call.program == "git-receive-pack":
        return await push(call)
    if call.program == "git-upload-archive":
        await archive(call)
    else:
        fetch = fetch_v2 if "version=2" in protocol.split(":") else fetch_v0
        await fetch(call)
    return ""


async def _ticket(call: Call, direction: str) -> None:
    """Sends the client a Git LFS URL and temporary credentials: large files travel over HTTP."""
    ssh_context = call.ssh_context
    async with call.request("lfs", shows=False) as exchange:
        await reads.find(ssh_context.service, exchange, call.name)
        link = action(
            ssh_context.service.access, call.by, call.name, direction, call.channel.client_url
        )
        await call.channel.write([msgspec.json.encode(link)])


async def _name(
    ssh_context: SshContext, by: Credential, path: str, right: Right, *, at_home: bool = False
) -> RepositoryName:
    try:
        access = ssh_context.service.access
        resolved = await access.resolve(RepositoryName.parse(path), by)
        return resolved if at_home else nearest_for(access, resolved, {"headers": ()}, by, right)
    except BadRepositoryName as error:
        raise Failed(not_found(str(error))) from error


async def _greeting(ssh_context: SshContext, by: Credential) -> str:
    try:
        who = await ssh_context.service.access.require(by, Right.FETCH, SELF)
    except AccessRefused as refused:
        raise Failed(str(refused)) from refused
    deploys = "/" in who.holder
    name = f"{who.name.rpartition('/')[2]} of {who.holder}" if deploys else who.holder
    address = f"{ssh_context.config.ssh_url}/{who.holder if deploys else 'OWNER/NAME'}.git"
    hello = f"Hello {name}. There is no shell here. Clone with: git clone {address}"
    return "\n".join(filter(None, (hello, warning(who, ssh_context.service.access.now))))
