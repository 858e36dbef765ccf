"""Lets a list of pull requests appear without waiting for git.

A list shows only the merges that this node has computed before. If some are missing, it links to
itself with ``check=1``, which computes them. ``page.js`` follows that link, and updates the rows.
"""

from collections.abc import Callable
from math import inf
from urllib.parse import urlencode

import msgspec

from api.disconnects import while_connected
from api.shared.jobs import jobs_of
from api.web.page_request import PageRequest
from node.common.lru_cache import LruCache
from node.common.ports.errors import Busy
from node.protocol.model.register import Register
from node.service.workers.pulls.commits import WorkerCommits
from node.service.workers.pulls.jobs import PullJob, PullResult

JUDGING_S = 1.0
"""After workers have spent this long on a page, its other pull requests stay unchecked."""
CACHE_BYTES_MAX = 4 * 1024**2
_ENTRY_BYTES = 1500

_results = LruCache[object, PullResult](CACHE_BYTES_MAX)
"""The workers' cache needs the repository's folder, for which a busy node must wait."""


def may_run_git(req: PageRequest) -> bool:
    return req.query("check") == "1" and req.spent.running_s < JUDGING_S


def checking_address(req: PageRequest) -> str:
    return f"{req.here}?{urlencode({**req.request.query_params, 'check': '1'})}"


def quick_commits_of(req: PageRequest) -> WorkerCommits:
    """Its methods raise ``Busy`` unless the answer is known, or the page may run git."""

    async def run(register: Register, job_of: Callable[..., PullJob]) -> PullResult:
        key = req.config.data_dir, register.repository, job_of("", ())
        known = _results.get(key)
        if known:
            return known
        if not may_run_git(req):
            raise Busy("the merge has not been computed")
        async with while_connected(req.request.receive):
            result = await jobs_of(req).run(register, job_of)
        if result.cache_s == inf:
            _results.put(key, result, _ENTRY_BYTES + 2 * len(msgspec.msgpack.encode(result)))
        return result

    return WorkerCommits(run)
