"""The command of the latest release keeps working with a cluster that uses newer features."""

import os
from functools import partial

import pytest

from node.client.rest import request
from tests.compatibility import checkout
from tests.compatibility.fixtures import LATEST
from tests.support.cluster.harness import run
from tests.support.cluster.lab import lab
from tests.support.farm import Client
from tests.support.github import file
from tests.support.values.access import user

APP = "/api/v3/repos/ada/app"


@pytest.mark.cluster
def test_its_backup_saves_a_repository_whose_last_change_opened_a_pull_request(tmp_path):
    if reason := checkout.why_unavailable(LATEST):
        pytest.skip(reason)
    python = checkout.extract(LATEST, tmp_path / "release") / ".venv/bin/python"
    with lab(nodes=1, access="tokens") as cluster:
        url = cluster.node(1).url
        assert request(url, "PATCH", "/access", body={"ada": user("ada", admin=True)}).ok
        do = partial(Client(lambda: [url], "ada-all").call, url)
        do("POST", "/repos", {"repo_id": "ada/app"})
        root = do("PUT", f"{APP}/contents/one", file())["commit"]["sha"]
        do("POST", f"{APP}/git/refs", {"ref": "refs/heads/topic", "sha": root})
        do("PUT", f"{APP}/contents/two", file(branch="topic"))
        do("POST", f"{APP}/pulls", {"title": "Two", "head": "topic", "base": "main"})

        command = [str(python), "-P", "-m", "node", "-C", str(cluster.home.folder)]
        made = run([*command, "backup", "saved"], os.environ, tmp_path, ok=False)
    assert made.code == 0, made.err
