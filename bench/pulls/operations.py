"""The part ``gitea``: the REST calls that take a branch to its merge, and a reader's proposal."""

import urllib3

from bench.pulls.figures import Figure, ratio
from bench.pulls.nodes import await_idle
from bench.pulls.servers import WARM_UP, GiteaRepository, Source, on_nodes
from tests.support.cluster.gitea import gitea
from tests.support.cluster.lab import Lab

GITEA_RATIOS_MAX = {"open": 0.25, "list files": 1.0, "approve": 1.0, "merge": 0.25, "propose": 0.5}


def against_gitea(cluster: Lab, source: Source, program: str, rounds: int) -> list[Figure]:
    branches = source.branches[: WARM_UP + rounds]
    with gitea(program, admin=True) as server:
        ours = on_nodes(cluster, "app")
        theirs = GiteaRepository(server, "app")
        version = urllib3.request("GET", f"{server.url}/api/v1/version").json()["version"]
        for each in (ours, theirs):
            each.push(source, "main")
            each.push(source, *branches)
            each.protect()
        await_idle(cluster)
        for branch, unpushed in zip(branches, reversed(source.branches), strict=False):
            for each in (ours, theirs):
                each.land(branch, source.tips[branch])
            for each in (ours, theirs):
                each.propose(source, unpushed)
    return [
        ratio(f"{what}, to Gitea {version}", ours.median_ms(what), theirs.median_ms(what), limit)
        for what, limit in GITEA_RATIOS_MAX.items()
    ]
