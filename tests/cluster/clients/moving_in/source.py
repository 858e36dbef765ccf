"""A filled Gitea that several tests share, because filling and reading it takes minutes."""

import os
import shutil
import subprocess
import sys
import tempfile
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.cluster.clients.moving_in import conversations
from tests.cluster.clients.moving_in.organization import API, WEB, organization
from tests.cluster.clients.moving_in.pull_requests import build


@contextmanager
def built(size, login_here):
    program = shutil.which("gitea") or shutil.which("gitea", path=Path(sys.prefix, "gitea", "bin"))
    if not program:
        pytest.skip("Gitea is not installed; run: make gitea")
    # Gitea's account could not enter a folder of pytest. Their root is in memory if there is room.
    with tempfile.TemporaryDirectory(dir=os.environ.get("PYTEST_DEBUG_TEMPROOT")) as folder:
        os.chmod(folder, 0o755)
        yield Source(program, Path(folder), size, login_here)


class Source:
    def __init__(self, program, folder, size, login_here):
        self.size = size
        self.rights = None
        """What the people could do in Gitea, once a test has had them try it."""
        self._program = program
        self._files = folder / "running"
        self._saved = folder / "saved"

        self._files.mkdir()
        with organization(program, self._files) as acme:
            build(acme, size)
            self.pulls = {
                name: conversations.in_gitea(acme.admin, name, login_here) for name in (WEB, API)
            }
        assert len(self.pulls[WEB]) == size
        self._files.rename(self._saved)

    @contextmanager
    def running(self):
        """Starts Gitea as it was built. In another folder, it would rewrite its hooks."""
        subprocess.run(["cp", "-a", self._saved, self._files], check=True)
        try:
            with organization(self._program, self._files) as acme:
                yield acme
        finally:
            shutil.rmtree(self._files)
