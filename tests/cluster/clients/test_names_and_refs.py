"""Runs every operation that copies or removes data on an unusual repository: its name begins with a
dot and has 100 characters, and it has nonstandard refs."""

import json
import os

import pytest

from tests.support.cluster.harness import git, refs_of
from tests.support.cluster.lfs import cloned, track

pytestmark = [pytest.mark.cluster, pytest.mark.slow]


@pytest.mark.long
def test_unusual_names_and_refs_survive_gc_fork_mirror_import_and_restore(ssh, work, tmp_path):
    name = "ada/.GitHub".ljust(len("ada/") + 100, "x")
    logo = os.urandom(1000)
    assert ssh.post(1, "/repos", {"repo_id": name}).ok
    track(work, logo=logo)
    refs = {"refs/heads/main": work.tip()}
    for ref in ("refs/exps/ab/cdef/trial", "refs/bugs/0123", "refs/meta/config"):
        refs[ref] = work.git("commit-tree", "-m", ref, "HEAD^{tree}").out.strip()
    refs["refs/keys/ada"] = git(
        "hash-object", "-w", "--stdin", cwd=work.path, stdin=b"not a commit"
    ).out.strip()
    work.git("push", ssh.url(1, name.upper()), *(f"{oid}:{ref}" for ref, oid in refs.items()))
    assert (
        cloned(ssh.url(2, name.lower()), tmp_path / "clone").path / "logo.psd"
    ).read_bytes() == logo
    shown = ssh.get(3, f"/repos/{name.upper()}").body
    assert shown["repo_id"] == name
    assert shown["size"] > 0

    ssh.cli("repo", "sweep", name.lower(), "--now", "--yes")
    assert ssh.post(2, "/repos", {"repo_id": "ada/_fork", "from": name.lower()}).ok
    ssh.cli("repo", "export", name.lower(), str(tmp_path / "mirror.git"))
    ssh.cli("repo", "import", str(tmp_path / "mirror.git"), "ada/_import")
    ssh.cli("backup", str(tmp_path / "backups"))
    assert json.loads((tmp_path / "backups/backups/000001.json").read_text())["format"] == 8
    ssh.cli("repo", "delete", name, "--yes")
    ssh.cli("restore", str(tmp_path / "backups"), "--only", name)
    for each in (name, "ada/_fork", "ada/_import"):
        git("clone", "--quiet", "--mirror", ssh.url(3, each), each, cwd=tmp_path)
        assert refs_of(git("show-ref", cwd=tmp_path / each).out) == refs, each
    ssh.cli("verify", name.upper())
