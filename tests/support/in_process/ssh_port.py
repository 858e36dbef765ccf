"""Opens an SSH port on a node of a ``ForwardingSite``."""

from contextlib import asynccontextmanager

from api.ssh.listener import SshListener
from node.common.crypto.host_keys import HostKeys
from tests.integration.api.kept_processes import shared_host_keys
from tests.support.values.ssh import new_key
from tests.support.waiting import until


@asynccontextmanager
async def ssh_port(site, node=None):
    context = site.ssh_contexts[node or site.outsider]
    states = []
    context.config.ssh_host_keys.touch(0o600)
    context.config.ssh_host_keys.write_text(shared_host_keys())
    keys = HostKeys(context.config.ssh_host_keys)
    (site.folder / "known_hosts").write_text("".join(f"* {key}\n" for key in keys.public))
    await site.edit({"ada": {"keys": {"id": {"key": new_key(site.folder / "id")}}}})
    async with SshListener(context, keys, lambda: True, states.append).open():
        await until(lambda: states and states[-1].word == "open", every_s=0.02)
        yield context.config.ssh_url
