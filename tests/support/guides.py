"""Follows the guides in docs/use on the tutorial's cluster, in the order of the manual's contents.

Every command in a block must succeed, unless the page says that it is refused. The output is not
compared, because the pages show that of a cluster in use. The cluster also serves as the other Git
server, to which the guides push and from which they import.
"""

import re
import shlex
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path

from tests import ROOT
from tests.support.cluster.harness import UP_TIMEOUT_S
from tests.support.transcript import Comparer, Shell, steps

GUIDES = ROOT / "docs/use"
SITE = "http://127.0.0.1:3001"
RECEIVER_PORT = "3004"
"""The comparer replaces it with a free port, like those of the three nodes."""
RECEIVER = f"http://127.0.0.1:{RECEIVER_PORT}"

REPLACED = {
    "https://git.example.org": SITE,
    "@git.example.org": "@127.0.0.1",
    "https://ci.example.org": RECEIVER,
    "https://jira.example.com": RECEIVER,
    "https://old.example.org/acme": f"{SITE}/old",
    "bob:TOKEN": "bob:$BOBS_TOKEN",
    "OLD": f"{SITE}/old/billing.git",
    "NEW": "$URL",
}

SKIPPED = {
    ("laptops.md", ""): "It needs another machine, and a terminal",
    ("company-login.md", "gitquorum user link"): "It needs an issuer",
    ("company-login.md", "git config"): "It needs an issuer",
    ("company-login.md", "gitquorum repo job"): "It needs GitHub Actions",
    ("webhooks.md", "POST /git-events"): "It shows an event",
    ("ci.md", ""): "tests/cluster/clients/test_ci.py runs the page",
    ("review.md", ""): "It needs two people, and tools that may run only in a network namespace",
    ("merge-queue.md", ""): "tests/cluster/clients/test_ci.py and test_gh_pr.py run its commands",
    ("mirrors.md", "gitquorum push-mirror"): "It needs a mirror on GitHub",
    ("mirrors.md", "git pull"): "It needs a mirror on GitHub",
    ("migrate.md", "gitquorum repo import --all"): "It needs an organization on Gitea",
    ("migrate.md", "export GITQUORUM_SOURCE_TOKEN"): "It needs an organization on GitHub",
}
"""Why a block is not run, by its page and the beginning of its first command."""

_COMMIT = "echo more >> README.md && git commit -q -a -m More"

BEFORE = {
    ("git.md", "gitquorum repo create"): 'gitquorum up && cd "$(mktemp -d)"',
    ("access.md", "git -c credential.helper="): _COMMIT,
    ("large-files.md", "git lfs install"): "head -c 100000 /dev/urandom > logo.psd",
    ("webhooks.md", "gitquorum hook test"): (
        f'PORT={RECEIVER_PORT} "$PYTHON" -c "$RECEIVER_CODE" >/dev/null 2>&1 & '
        f"curl -s --retry 6 --retry-connrefused {RECEIVER}"
    ),
    ("mirrors.md", "cd saved"): f"gitquorum repo create new/web && URL={SITE}/new/web.git",
    ("migrate.md", "gitquorum repo import https"): "gitquorum repo fork acme/web old/billing",
    ("migrate.md", "git clone --mirror"): (
        f'gitquorum repo create acme/tools && URL={SITE}/acme/tools.git && cd "$(mktemp -d)"'
    ),
}
"""What the text around a command asks the reader to do first, or supposes to have happened."""

REFUSED = {
    ("access.md", "git -c credential.helper="): "protected: push needs admin",
    ("access.md", "gitquorum repo reviews"): "besides 0 reviewed merges",
}

SECRETS = {"BOBS_TOKEN": r"Username: bob\s+Password: (\S+)", "HOOK_SECRET": r"(whsec_\S+)"}
"""What the reader copies from the output of one command, for a later one."""

_BLOCK = re.compile(r"^```(\w*)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
_HOST = re.compile(r"(?:://(?:[^/@\s]*@)?|git@)([^/:\s]+)")


def commands() -> Iterator[tuple[str, str]]:
    """Yields each command that is not skipped, with the name of its page."""
    pages = re.findall(r"^\| \[.*?\]\(use/(.*?)\)", (ROOT / "docs/README.md").read_text(), re.M)
    assert sorted(pages) == sorted(path.name for path in GUIDES.glob("*.md"))
    for page in pages:
        for block in _blocks((GUIDES / page).read_text()):
            if not _entry(SKIPPED, page, block[0]):
                yield from ((page, command) for command in block)


def on_loopback(command: str) -> str:
    """Replaces the example addresses. Raises ``AssertionError`` if another host remains."""
    for example, real in REPLACED.items():
        command = command.replace(example, real)
    is_local = set(_HOST.findall(command)) <= {"127.0.0.1"} and "example." not in command
    assert is_local, f"replace the address, or skip the block: {command}"
    return command


def follow(shell: Shell, comparer: Comparer, home: Path) -> None:
    """Runs the guides in the tutorial's shell. The cluster in ``home`` must be stopped."""
    _prepare_receiver(shell, home, comparer.ports[RECEIVER_PORT])

    def run(page: str, command: str, refusal: str = "") -> None:
        typed = comparer.with_ports(on_loopback(command))
        ended = shell.run(typed, UP_TIMEOUT_S)
        told = f"{page}\n$ {typed}\n{ended.output}--- exit code {ended.code}"
        assert (ended.code != 0) == bool(refusal), told
        assert refusal in ended.output, told
        for name, pattern in SECRETS.items():
            if found := re.search(pattern, ended.output):
                _export(shell, name, found[1])

    for page, command in commands():
        if before := _entry(BEFORE, page, command):
            run(page, before)
        run(page, command, _entry(REFUSED, page, command))


def _blocks(text: str) -> Iterator[list[str]]:
    for found in _BLOCK.finditer(text):
        if found[1] == "console":
            yield [step.command for step in steps(found[0])]
        elif found[1] in ("", "sh"):
            yield found[2].splitlines()


def _entry(table: Mapping[tuple[str, str], str], page: str, command: str) -> str:
    for (name, beginning), value in table.items():
        if name == page and command.startswith(beginning):
            return value
    return ""


def _prepare_receiver(shell: Shell, home: Path, port: str) -> None:
    """Allows the receiver of webhooks.md on every node, and gives the shell its code."""
    blocks = dict(reversed(_BLOCK.findall((GUIDES / "webhooks.md").read_text())))
    setting = on_loopback(blocks["toml"]).replace(RECEIVER_PORT, port)
    for config in home.glob("node-*/node.toml"):
        config.write_text(config.read_text().replace("\n[[members]]", f"\n{setting}[[members]]", 1))
    _export(shell, "PYTHON", sys.executable)
    _export(shell, "RECEIVER_CODE", blocks["python"])


def _export(shell: Shell, name: str, value: str) -> None:
    shell.run(f"export {name}={shlex.quote(value)}", UP_TIMEOUT_S)
