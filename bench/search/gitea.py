"""Gitea with its built-in indexer, in a folder that is kept from one run to the next."""

import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from bench.real.meter import tree_s
from bench.search.corpus import OWNER, repositories
from node.service.workers.html.search_results import FILES_MAX
from tests.support.cluster.gitea import Gitea

QUIET_S = 3.0
"""Gitea's queues begin their work up to two seconds after a write."""
SETTINGS = """
[indexer]
REPO_INDEXER_ENABLED = {indexes}
REPO_INDEXER_EXCLUDE_VENDORED = false
[ui]
REPO_SEARCH_PAGING_NUM = {files}
"""
"""By default, Gitea would index less text than a node does, and show fewer files on a page."""


@contextmanager
def running(folder: Path, *, indexes: bool) -> Iterator[Gitea]:
    folder.mkdir(exist_ok=True)
    settings = SETTINGS.format(indexes=str(indexes).lower(), files=FILES_MAX)
    server = Gitea("gitea", folder, settings, admin=True)
    try:
        server.start()
        yield server
    finally:
        server.stop()


def build(corpus: Path, work: Path, state: dict[str, Any], seconds: float) -> None:
    """Has Gitea adopt each repository, with and without its indexer. The difference in CPU time is
    that of indexing. It indexes no further repository after ``seconds``."""
    ends_at = time.monotonic() + seconds
    for label, indexes in ("gitea", True), ("gitea_plain", False):
        cpu_s = state.setdefault(label, {})
        left = {
            name: path
            for name, path in repositories(corpus).items()
            if name not in cpu_s and (indexes or name in state["gitea"])
        }
        if not left:
            continue
        with running(work / label, indexes=indexes) as server:
            _wait_quiet(server)
            for name, path in left.items():
                if indexes and time.monotonic() > ends_at:
                    break
                before_s = tree_s(server.pid)
                server.adopt(f"{OWNER}/{name}", path)
                _wait_quiet(server)
                cpu_s[name] = round(tree_s(server.pid) - before_s, 2)
                server.call("PATCH", f"/repos/{OWNER}/{name}", {"private": False})


def _wait_quiet(server: Gitea) -> None:
    used_s = tree_s(server.pid)
    quiet_since = time.monotonic()
    while time.monotonic() - quiet_since < QUIET_S:
        time.sleep(0.25)
        before_s, used_s = used_s, tree_s(server.pid)
        if used_s - before_s > 0.025:
            quiet_since = time.monotonic()
