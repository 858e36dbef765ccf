"""Reads commands from the pages in ``docs/run``, and runs them on hosts exactly as the page prints
them.

The first line of a block names its machines. Like a reader, ``Reader`` pastes in the invitations
and the CA's fingerprint, and answers the prompt of ``login`` with the token. Nothing else passes
from one host to another.
"""

import re
import shlex
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field

from node.common.crypto.invitations import InvitationText
from tests.containers.engine import ROOT
from tests.containers.hosts import CHECKOUT, Host
from tests.support.cluster.harness import Ran

LAPTOP = "laptop"
USER = "ada"
"""The laptop's user, who is not root."""
PROJECT = f"/home/{USER}/web"
"""That user's repository, which exists before the cluster does."""


@dataclass(frozen=True)
class Block:
    machines: tuple[str, ...]
    script: str

    @property
    def commands(self) -> list[str]:
        """The script's commands.
        Continued lines are joined, and the text of a here-document counts as commands too."""
        lines = self.script.replace("\\\n", " ").splitlines()[1:]
        return [command.strip() for line in lines for command in re.split(r"&&|\|\||[;|]", line)]


def blocks(heading: str, page: str = "deploy") -> list[Block]:
    """Returns the section's blocks that name their machines."""
    section = (
        (ROOT / f"docs/run/{page}.md").read_text().split(f"\n## {heading}\n")[1].split("\n## ")[0]
    )
    found = re.findall(r"^```sh\n(# On ([^\n]+)\n.*?)^```$", section, re.MULTILINE | re.DOTALL)
    assert found, f"{heading} has no block that names its machines"
    return [
        Block(
            (LAPTOP,) if where == "your own machine" else tuple(re.split(", | and ", where)), script
        )
        for script, where in found
    ]


def as_user(laptop: Host, script: str, *, ok: bool = True, stdin: str = "") -> Ran:
    """Runs a script as the laptop's user, in that user's repository."""
    command = f"runuser -u {USER} -- bash -e -o pipefail -c {shlex.quote(script)}"
    return laptop.run(command, ok=ok, cwd=PROJECT, stdin=stdin.encode())


@dataclass
class Reader:
    """Follows the page, and keeps what the hosts have printed."""

    hosts: dict[str, Host]
    printed: list[str] = field(default_factory=list)

    def follow(self, block: Block) -> Ran:
        """Runs the block on all its machines at once, as in several terminals.
        Returns the result on the last machine."""
        with ThreadPoolExecutor() as pool:
            results = list(
                pool.map(lambda name: self._run(block.script, self.hosts[name]), block.machines)
            )
        self.printed += [each.out for each in results]
        return results[-1]

    def latest(self, pattern: str) -> str:
        """Returns the last match in the output so far."""
        found = re.findall(pattern, "\n".join(self.printed))
        assert found, f"no command has printed {pattern}"
        return found[-1]

    @property
    def token(self) -> str:
        return self.latest(r"Token: (gq\S+)")

    def _run(self, script: str, host: Host) -> Ran:
        if "gqi_…" in script:
            script = script.replace("gqi_…", self._invitation(host))
        if "sha256:…" in script:
            script = script.replace("sha256:…", self.latest(r"--ca-fingerprint (sha256:\w+)"))
        assert "…" not in script, f"a reader would not know what to paste in:\n{script}"
        if host.name == LAPTOP:
            return as_user(host, script, stdin=self.token)
        return host.run(script, cwd=CHECKOUT)

    def _invitation(self, host: Host) -> str:
        """Returns the latest invitation for this host."""
        invitations = re.findall(r"\bgqi_\S+", "\n".join(self.printed))
        return [each for each in invitations if InvitationText.parse(each).url == host.url][-1]
