"""The servers that all parts share. Everything listens on loopback."""

import json
import os
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from unittest.mock import patch

from tests.longruns.mirrors.client import Client
from tests.longruns.mirrors.gitea_host import GiteaHost, gitea_host
from tests.longruns.mirrors.proxy import Proxy
from tests.longruns.mirrors.site import ADMIN, Site
from tests.longruns.mirrors.watch import Watch
from tests.support.cluster.fork_server import ForkServer


@dataclass
class World:
    here: Site
    """The source, which has three nodes."""
    there: Site
    """The second cluster, which has one."""
    gitea: GiteaHost
    proxy: Proxy
    watch: Watch
    client: Client

    def reset(self) -> None:
        """Removes the mirrors, and starts whatever a failed part has left stopped."""
        self.watch.on_next_push = None
        for site in (self.here, self.there):
            if len(site.running()) < len(site.nodes):
                site.cli("up")
            for mirror in site.mirrors():
                site.call("DELETE", f"/-/push-mirrors/{mirror['name']}")

    def describe(self) -> str:
        """Returns the state of the mirrors, for the report of a failure."""
        with suppress(Exception):
            return json.dumps([self.here.mirrors(), self.there.mirrors()])
        return "the state of the mirrors is unknown"

    def flaws(self) -> list[str]:
        found = [f"a token was in the command line of {each}" for each in self.watch.leaks]
        if self.proxy.bypasses:
            found.append(f"{self.proxy.bypasses} connections have bypassed the proxy")
        for path in (*self.here.logs(), *self.there.logs()):
            text = path.read_text(errors="replace")
            if self.watch.has_token(text):
                found.append(f"a token is in {path}")
            if "Traceback" in text:
                found.append(f"a traceback is in {path}")
        return found

    def keep_logs(self) -> str:
        folder = tempfile.mkdtemp(prefix="gitquorum-logs-")
        for path in (*self.here.logs(), *self.there.logs()):
            shutil.copy(path, Path(folder, "-".join(path.parts[-3:])))
        return folder


@contextmanager
def world(gitea_program: str) -> Iterator[World]:
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="gitquorum-mirrors-")))
        proxy = stack.enter_context(Proxy())
        gitea = stack.enter_context(gitea_host(gitea_program, proxy))
        watch = Watch(gitea.origin)
        proxy.on_connect = watch.look
        client = Client(folder / "client", gitea.origin, proxy.url, gitea.certificate)
        client.log_in(gitea.origin, "bench", gitea.server.token)

        # The fork server loads the CA when it starts, so it must get this environment.
        environment = {
            name: value
            for name, value in os.environ.items()
            if name.startswith("GITQUORUM_TEST_")
            or not (name.startswith(("GITQUORUM_", "GIT_")) or name.lower().endswith("_proxy"))
        }
        environment |= {"SSL_CERT_FILE": str(gitea.certificate), "HTTPS_PROXY": proxy.url}
        stack.enter_context(patch.dict(os.environ, environment, clear=True))
        forks = ForkServer()

        here = Site(folder / "here", 3, forks)
        there = Site(folder / "there", 1, forks)
        for site, other in ((here, there), (there, here)):
            stack.callback(site.stop)
            site.found(gitea.origin, other.origin)
            for node in site.nodes:
                client.log_in(node.url, ADMIN, site.token)
        yield World(here, there, gitea, proxy, watch, client)
