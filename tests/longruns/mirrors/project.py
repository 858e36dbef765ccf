"""One part's repository, with its targets and a working copy."""

import re
import shlex
from itertools import count

from tests import ROOT
from tests.longruns.mirrors.gitea_host import GiteaHost
from tests.longruns.mirrors.site import PATIENCE_S, Site
from tests.longruns.mirrors.world import World
from tests.support.waiting import wait

Host = GiteaHost | Site

MAIN = "refs/heads/main"
LARGE_BYTES = 200_000

_labels = count(1)


class Project:
    """Each part has an owner of its own, in place of the manual's ``acme``."""

    def __init__(self, world: World, part: str, object_format: str = "sha1") -> None:
        self.world = world
        self.owner = f"acme-{part}"
        self.name = f"{self.owner}/web"
        for host in (world.here, world.there, world.gitea):
            host.add_owner(self.owner)
            host.create(self.name)
        self.work = world.client.init(world.here.url(self.name), object_format)

    def begin(self) -> None:
        """Pushes a first commit, which has a large file."""
        self.work.add("first.psd", LARGE_BYTES)
        self.work.git("push", "--set-upstream", "origin", "main")

    def push(self, *refspecs: str, large: bool = False) -> str:
        """Pushes a new commit to ``main``, and returns it."""
        tip = self.work.add("later.psd", LARGE_BYTES) if large else self.work.add()
        self.work.git("push", "origin", "main", *refspecs)
        return tip

    def token(self, host: Host, label: str = "") -> str:
        return self.world.watch.guard(host.new_token(label or f"mirror-{next(_labels)}"))

    def mirror(
        self, to: Host, name: str = "github", *, target: str = "", repos: str = "", label: str = ""
    ) -> None:
        """Adds a mirror, and waits until it is current. ``label`` names its token."""
        here = self.world.here
        url = to.url(target or self.name)
        line = shlex.join(("push-mirror", "add", name, url, "--repos", repos or self.name))
        here.cli(line, stdin=self.token(to, label))
        here.await_current()

    def await_ref(self, host: Host, ref: str, oid: str) -> None:
        wait(lambda: host.refs(self.name).get(ref) == oid, PATIENCE_S, f"{ref} has arrived", 0.2)

    def assert_equal(self, *targets: Host) -> None:
        """Fails unless the mirrors become current, and every side has the working copy's ``main``
        and its large files."""
        world = self.world
        world.here.await_current()
        ours = world.client.content(world.here.url(self.name))
        assert ours.refs[MAIN] == self.work.tip("main")
        assert ours.files == self.work.files
        for host in targets:
            assert world.client.content(host.url(self.name)) == ours

    def manual(self, page: str, heading: str) -> list[str]:
        """Returns the blocks of a section of the manual, with this project's addresses."""
        text = (ROOT / "docs" / page).read_text()
        section = text.split(f"# {heading}\n")[1].split("\n##")[0]
        replacements = {
            "https://github.com": self.world.gitea.origin,
            "https://git.example.org": self.world.here.origin,
            "acme-web": "github",
            "acme/web": self.name,
        }
        for printed, ours in replacements.items():
            section = section.replace(printed, ours)
        return re.findall(r"^```\w*\n(.*?)^```$", section, re.MULTILINE | re.DOTALL)
