"""The client's commands work on Windows, against a node on Linux that has its own CA."""

import json
import os
import platform
import re
import subprocess
from contextlib import closing

import pytest

from node.cli.client.errors import Exit
from node.cli.command.platforms import runs_on
from tests.cluster.clients.windows.wine import ROOT, Laptop
from tests.support.cluster.machines import Machines
from tests.support.commands import entries
from tests.support.values.ssh import need, public_line
from tests.support.waiting import wait

# Not every mirror of conda-forge has the required Python for Windows, so CI cannot rely on it.
pytestmark = [pytest.mark.long, pytest.mark.in_no_share, pytest.mark.timeout(900)]

EVERY_HELP = """
import sys
from node.__main__ import main
from node.common.platform import console
console.prepare()
for command in sys.argv[1:]:
    assert main([*command.split(), "--help"]) == 0, command
"""
LOCKS = """
from contextlib import suppress
from pathlib import Path
from node.common.platform.locks import holding
Path("marker").write_text("readable")
for path in Path("marker"), Path("my backups"):
    for first, second in (True, True), (True, False), (False, True):
        with holding(path, OSError(), shared=first), suppress(EOFError):
            with holding(path, EOFError(), shared=second):
                print(first, second, Path("marker").read_text())
"""


@pytest.fixture
def laptop(tmp_path):
    need("micromamba", "apt-get")
    if platform.machine() != "x86_64":
        pytest.skip("Wine needs x86-64")
    subprocess.run([ROOT / "tools" / "wine"], check=True)
    with closing(Laptop(tmp_path)) as laptop:
        laptop.boot()
        yield laptop


@pytest.fixture
def machines(tmp_path, monkeypatch):
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "cert.pem"))
    with closing(Machines(tmp_path, access="tokens", count=1)) as machines:
        machines.start(0)
        wait(machines.ready, 90, "the node is ready")
        yield machines


def test_a_cluster_can_be_administered_from_windows(laptop, machines):
    _every_command_has_help(laptop)
    _sign_in(laptop, machines)
    _administer(laptop)
    laptop.gitquorum("logout")
    assert "gitquorum login URL" in laptop.gitquorum("doctor", code=Exit.NOT_FOUND)


def test_repositories_can_be_imported_saved_and_mirrored_on_windows(laptop, machines):
    _sign_in(laptop, machines)
    run = laptop.gitquorum
    git = ["git", "-c", "user.name=Ada", "-c", "user.email=ada@example.org", "-C"]
    source = laptop.home / "source"
    subprocess.check_call([*git, laptop.home, "init", "-q", "-b", "größe", source])
    subprocess.check_call([*git, source, "commit", "-q", "--allow-empty", "-m", "Begin"])
    run("repo", "import", "~/source", "ada/copy")
    assert not list(laptop.home.glob("**/gitquorum-imports-*/*/*"))

    run("backup", "new-secret", "secret.txt")
    run("backup", "encrypted", "--secret-file", "secret.txt")
    run("backup", "my backups")
    run("restore", "my backups", "--only", "ada/copy", "--as", "ada/restored")
    run("repo", "export", "--all", "my mirrors")
    mirror = laptop.home / "my mirrors/ada/restored.git"
    refs = [subprocess.check_output([*git, each, "show-ref"]) for each in (source, mirror)]
    assert refs[0] == refs[1]
    assert laptop.python("-c", LOCKS).splitlines() == ["True True readable"] * 2


def _every_command_has_help(laptop):
    commands = list(entries())
    helps = laptop.python("-c", EVERY_HELP, *commands).split("Usage:")[1:]
    for command, text in zip(commands, helps, strict=True):
        needs_linux = "needs Linux" in " ".join(text.split())
        assert needs_linux != runs_on("win32", command), command
    assert laptop.gitquorum("up", code=Exit.USAGE).count("\n") == 1
    page = (ROOT / "docs/use/access.md").read_text()
    assert (
        json.loads(laptop.gitquorum("manual", "use/access", "--json"))["markdown"] == page.strip()
    )


def _sign_in(laptop, machines):
    """The files are saved as PowerShell saves them."""
    url = machines.urls[0]
    operator = [ROOT / ".venv/bin/gitquorum", "-C", machines.folders[0]]
    added = subprocess.check_output([*operator, "user", "add", "ada", "--admin", "--json"])
    token = json.loads(added)["token"]
    ca = (machines.folders[0] / "ca.pem").read_text()
    (laptop.home / "ca.pem").write_text(ca, encoding="utf-16", newline="\r\n")
    said = laptop.gitquorum(
        "login", url, "--ca-file", "~/ca.pem", given=f"{token}\r\n".encode("utf-16")
    )
    assert "git is signed in too" in said

    # With this link, the paths of Windows are valid relative paths for git and its helper.
    (laptop.home / "C:").symlink_to(laptop.home.parents[1])
    settings = laptop.home / "AppData/Local/gitquorum/gitconfig"
    environment = {"PATH": os.environ["PATH"], "GIT_CONFIG_GLOBAL": str(settings)}
    run = {"cwd": laptop.home, "env": environment, "text": True}
    filled = subprocess.check_output(["git", "credential", "fill"], input=f"url={url}\n", **run)
    assert f"password={token}\n" in filled
    named = subprocess.check_output(["git", "config", f"http.{url}.sslCAInfo"], **run)
    assert (laptop.home / named.strip()).read_text() == ca
    (laptop.home / "C:").unlink()


def _administer(laptop):
    run = laptop.gitquorum
    run("repo", "create", "ada/app")
    run("repo", "edit", "ada/app", "--about", "Größe 日本")
    assert "Größe 日本" in run("repo", "show", "ada/app")
    assert re.fullmatch(r"gqt_\S+\n?", run("token", "create", "ci"))
    # The folder has files that match this pattern.
    run("repo", "protect", "ada/app", "ca*", "--push", "admin")
    (laptop.home / "key.pub").write_text(f"{public_line()}\n", newline="\r\n")
    run("key", "add", "key.pub")
    exported = run("access", "export")
    assert "ca*" in exported
    (laptop.home / "access.json").write_text(exported, encoding="utf-16", newline="\r\n")
    run("access", "import", "access.json")
    assert json.loads(run("status", "--json"))["nodes"][0]["health"]["node_id"] == "node-1"
    assert "problem" not in {each["state"] for each in json.loads(run("doctor", "--all", "--json"))}
    run("verify")
