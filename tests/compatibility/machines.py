"""Records and unpacks ``setup.tar.xz``: the files that ``gitquorum setup`` and ``gitquorum login`` write.

It holds three machines, whose nodes were killed after a push, and the laptop that made the push. Each is a folder with the
paths of a real machine. The signed history contains the URLs, so the ports are fixed.
"""

import json
import lzma
import os
import re
import shutil
import tarfile
from contextlib import ExitStack, closing, contextmanager

from tests.compatibility.fixtures import extract
from tests.support.cluster.harness import Work, git, run
from tests.support.cluster.service_machine import GID, UID, ServiceMachine

PORT, SSH_PORT = 10965, 10966
URLS = {"git1": f"https://127.0.0.1:{PORT}", "git2": f"https://127.0.0.2:{PORT}", "git3": f"https://127.0.0.3:{PORT}"}
REPOSITORY = "ada/web"
_KEPT = ("srv", "etc", "root")
_ROOT = b"@ROOT@"
"""Stands for the machine's temporary root in the archived files."""


def record(python, target, scratch):
    with _machines(python) as machines:
        first, *others, laptop = machines.values()
        founded = first.run("setup", "--url", first.url, "--admin", "ada", "--ssh-port", str(SSH_PORT))
        assert founded.code == 0, founded.err
        for number, machine in enumerate(others, 2):
            invitation = first.run("node", "add", f"node-{number}", "--url", machine.url, "--json").json["invitation"]
            assert machine.run("setup", "--join", invitation, "--json").json["nodes"] == number
        token = first.run("token", "create", "lasting", "--user", "ada", "--may", "all", "--days", "0").out.strip()
        fingerprint = re.search(r"--ca-fingerprint (\S+)", founded.out)[1]
        assert laptop.run("login", *URLS.values(), "--ca-fingerprint", fingerprint, stdin=token).code == 0
        assert laptop.run("repo", "create", REPOSITORY).code == 0
        scratch.mkdir()
        work = Work.init(scratch / "work")
        expected = {"main": work.commit(), "summary": summary_of(others[-1])}
        work.git("push", f"{first.url}/{REPOSITORY}.git", "main", **login_of(laptop))
        for machine in machines.values():
            machine.kill()
        for name, machine in machines.items():
            _copy(machine.root, scratch / name, bytes(machine.root), _ROOT)
    (scratch / "expected.json").write_text(json.dumps(expected))
    with tarfile.open(target / "setup.tar.xz", "w:xz", preset=8 | lzma.PRESET_EXTREME) as archive:
        for name in (*machines, "expected.json"):
            archive.add(scratch / name, name)


@contextmanager
def unpacked(release, folder):
    """Yields the stopped machines, the laptop and the release's description of its data."""
    expected = extract(release, "setup", folder)
    with _machines() as machines:
        for name, machine in machines.items():
            _copy(folder / name, machine.root, _ROOT, bytes(machine.root))
            if name in URLS:
                run(["chown", "-R", f"{UID}:{GID}", str(machine.folder)], os.environ, folder)
        *servers, laptop = machines.values()
        yield servers, laptop, expected


def summary_of(machine):
    """Runs ``setup`` again, and returns its result without the temporary root."""
    result = machine.run("setup", "--json")
    assert result.code == 0, result.err
    return json.loads(result.out.replace(str(machine.root), ""))


def login_of(laptop):
    """Returns the environment in which git uses the laptop's login."""
    return {"GIT_CONFIG_GLOBAL": str(laptop.home / ".gitconfig")}


def clone(laptop, machine, path):
    git("clone", f"{machine.url}/{REPOSITORY}.git", str(path), cwd=path.parent, **login_of(laptop))
    return Work(path)


@contextmanager
def _machines(*python):
    with ExitStack() as stack:
        yield {name: stack.enter_context(closing(ServiceMachine(URLS.get(name, ""), *python))) for name in (*URLS, "laptop")}


def _copy(source, target, old, new):
    """Copies a machine's files. Outside the node's data, which names no folder, ``new`` replaces ``old``."""
    for name in _KEPT:
        if (source / name).exists():
            shutil.copytree(source / name, target / name, symlinks=True, dirs_exist_ok=True, ignore=_without_alternates)
            for path in (target / name).rglob("*"):
                if path.is_file() and old in (content := path.read_bytes()):
                    assert "data" not in path.relative_to(target).parts, path
                    path.write_bytes(content.replace(old, new))


def _without_alternates(folder, names):
    """A quarantine names its repository by an absolute path."""
    return ["alternates"] if ".quarantine" in folder else []
