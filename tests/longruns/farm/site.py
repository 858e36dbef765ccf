"""A local cluster with default settings, which is managed with the real command.
Its nodes are not forked from the tests, so that their memory is their own."""

import os
import shlex
from contextlib import contextmanager

from node.cli.deploy.local.home import Home
from tests.support.cluster.fork_server import COMMAND
from tests.support.cluster.harness import free_port_range, run

PATIENCE_S = 300


class Site:
    def __init__(self, folder):
        self.home = Home(folder)
        self.nodes = []
        """The nodes that clients use."""

    def urls(self):
        return [node.url for node in self.nodes]

    def cli(self, line, *, ok=True):
        folder = self.home.folder
        environment = {
            name: value for name, value in os.environ.items() if not name.startswith("GITQUORUM_")
        }
        environment["HOME"] = str(folder.parent)
        command = [*COMMAND, "-C", str(folder), *shlex.split(line)]
        return run(command, environment, folder.parent, PATIENCE_S, ok)


@contextmanager
def started(folder, nodes, broker, admin="ada"):
    """Yields a new cluster, with ports for one more node. Its data stays after the block."""
    site = Site(folder)
    port = free_port_range(nodes + 1)
    try:
        site.cli(f"up --nodes {nodes} --broker {broker} --base-port {port} --admin {admin}")
        site.nodes = list(site.home.load().nodes)
        yield site
    finally:
        site.cli("down", ok=False)
