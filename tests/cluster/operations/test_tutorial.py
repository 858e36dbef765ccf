"""Runs the tutorial's transcript verbatim, and compares the output word for word
(tests/support/transcript.py). The guides follow in the same shell (tests/support/guides.py).

The test differs from a first run only in these ways:

- The clone is a temporary folder with links to everything in this repository. So ``make up`` can
  run there exactly as written, and the developer's own cluster is neither found nor disturbed.
- Nodes listen on a free range of ports: the Makefile's ``PORT`` is set, and the ports in the
  commands are replaced.
- The test has its own home and temporary folders. Git is configured with a name and an email
  address, and the user is ada.
- The user has an SSH key. ``ssh`` looks up the home folder in /etc/passwd, so a wrapper points it
  to the test's folder.
"""

import json
import os
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from broker.topology import OPERATOR
from node.cli.deploy.local.home import FOLDER, METRICS_ABOVE, SSH_ABOVE
from node.cli.deploy.local.rabbitmq import server_script
from tests import ROOT
from tests.browser.chromium import CHROMIUM, MISSING
from tests.browser.management_ui import watch
from tests.support import guides, readme
from tests.support.cluster.harness import UP_TIMEOUT_S, Cluster, free_port_range, run
from tests.support.transcript import GITCONFIG, Comparer, Shell, steps
from tests.support.values.ssh import need, new_key, put_ssh, ssh_command

pytestmark = pytest.mark.cluster


@pytest.fixture
def clone(tmp_path: Path) -> Iterator[Path]:
    """Yields a folder that mirrors the checkout, and always stops the cluster started from it."""
    up_to_date = run(["make", "-q", ".venv/.installed"], _environment(tmp_path, 0), ROOT, ok=False)
    assert up_to_date.code == 0, (
        "requirements.lock or pyproject.toml changed since the environment was made: make setup"
    )
    folder = tmp_path / "gitquorum"
    for made in (folder, tmp_path / "home", tmp_path / "tmp"):
        made.mkdir()
    (tmp_path / "home" / ".gitconfig").write_text(GITCONFIG)
    keys = tmp_path / "home" / ".ssh"
    keys.mkdir()
    new_key(keys / "id_ed25519")
    put_ssh(tmp_path / "bin", ssh_command(keys, "id_ed25519"))
    for entry in ROOT.iterdir():
        if entry.name not in (".git", ".gitquorum", "demo"):
            (folder / entry.name).symlink_to(entry)
    yield folder
    Cluster(folder, "rabbitmq").close()


@pytest.mark.long
@pytest.mark.slow
def test_the_tutorial_prints_the_documented_output(clone: Path) -> None:
    if server_script() is None:
        pytest.skip("rabbitmq-server is not installed")
    need("ssh", "git-lfs")
    base_port = free_port_range(4)
    comparer = Comparer(
        {
            str(3001 + above): str(base_port + above)
            for above in (0, 1, 2, 3, SSH_ABOVE, SSH_ABOVE + 1, METRICS_ABOVE)
        }
    )
    shell = Shell(clone, _environment(clone.parent, base_port))
    try:
        for step in steps((ROOT / "docs/start/tutorial.md").read_text()):
            comparer.check(step, shell.run(comparer.command(step), UP_TIMEOUT_S))
        guides.follow(shell, comparer, clone / FOLDER)
    finally:
        shell.close()


@pytest.mark.long
@pytest.mark.slow
def test_the_readmes_commands_work_as_printed(clone: Path) -> None:
    """tests/containers/test_compose.py runs the block for Compose."""
    if server_script() is None:
        pytest.skip("rabbitmq-server is not installed")
    if not CHROMIUM:
        pytest.skip(MISSING)
    (up, test), survival, rest, (push,), _compose, (containers,) = readme.blocks()
    base_port = free_port_range(3)
    comparer = Comparer({str(3001 + above): str(base_port + above) for above in range(3)})
    shell = Shell(clone, _environment(clone.parent, base_port))

    def typed(command):
        ended = shell.run(comparer.with_ports(command) + "\n", UP_TIMEOUT_S)
        assert ended.code == 0, ended.output
        return ended.output

    try:
        management = re.search(r"(http://\S+) +RabbitMQ", typed(up))[1]
        printed = {command: typed(command) for command in survival}
        first = typed("git -C demo rev-parse HEAD~").strip()
        assert first in printed["git -C demo ls-remote"]
        assert "committed on 2/3" in printed[survival[-2]]

        *_, created, read = map(typed, rest)
        assert '"created":true' in created
        assert '"repo_id":"alice/other"' in read

        password = json.loads((clone / FOLDER / "passwords.json").read_text())[OPERATOR]
        kinds = watch(management, password, lambda: typed(push))
        assert set(kinds) == {"prepare", "vote", "commit"}

        # These run the suite of which this test is a part, so make only prints its commands.
        typed("export MAKEFLAGS=n")
        assert "pytest" in typed(test)
        assert '-m "" tests/containers/test_containers.py' in typed(containers)
    finally:
        shell.close()


def test_the_tutorials_transcript_includes_expected_output() -> None:
    """Without expected output, the test that runs the tutorial would pass without comparing
    anything."""
    found = steps((ROOT / "docs/start/tutorial.md").read_text())
    commands = [step.command for step in found]
    assert commands[0] == "make up"
    assert any("git push" in command for command in commands)
    assert any("gitquorum kill" in command for command in commands)
    silent = [step.command for step in found if set(step.words) <= {"…", ""}]
    assert len(silent) * 2 < len(found), f"nothing is said of what these print: {silent}"


def test_the_guides_commands_name_only_loopback_once_their_addresses_are_replaced() -> None:
    typed = [guides.on_loopback(command) for _, command in guides.commands()]
    assert "git clone http://127.0.0.1:3001/acme/web.git && cd web" in typed
    with pytest.raises(AssertionError, match="replace the address"):
        guides.on_loopback("git clone https://other.invalid/acme/web.git")


def _environment(folder: Path, base_port: int) -> dict[str, str]:
    """Returns a clean environment, without variables from pytest, make or another cluster."""
    return {
        "PATH": f"{folder / 'bin'}{os.pathsep}{os.environ['PATH']}",
        "LC_ALL": "C.UTF-8",
        "HOME": str(folder / "home"),
        "LOGNAME": "ada",
        "TMPDIR": str(folder / "tmp"),
        "GIT_CONFIG_NOSYSTEM": "1",
        "COLUMNS": "100",
        "GIT_LFS_FORCE_PROGRESS": "1",  # show progress as git-lfs does on a terminal
        "PORT": str(base_port),
    }
