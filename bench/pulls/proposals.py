"""The part ``proposals``: a repository with as many open proposals as it can have, against one with
none. Each is a reader's push, so the repository has the packs that these leave."""

from concurrent.futures import ThreadPoolExecutor
from itertools import cycle

from bench.pulls.figures import Figure
from bench.pulls.nodes import await_idle
from bench.pulls.servers import Repository, Source, on_nodes
from bench.pulls.size import PUSHES_PER_ROUND, clones, pushes
from node.cli.client.rest import request
from node.cli.diagnose.drill.push import ZERO, commit
from node.records.pulls.open_limits import OWN_OPEN_MAX
from node.records.pulls.records import OPEN_MAX
from tests.support.cluster.lab import Lab
from tests.support.cluster.remote import Remote
from tests.support.values.access import user

AT_ONCE = 2


def among_proposals(cluster: Lab, source: Source, rounds: int) -> list[Figure]:
    none, many = (on_nodes(cluster, name) for name in ("unproposed", "proposed"))
    for each in (none, many):
        each.push(source, "main")
    _propose(cluster, many, source.main)
    (oldest,) = many.call("GET", f"pulls?per_page=1&page={OPEN_MAX}")
    assert oldest["number"] == 1
    await_idle(cluster)
    figures = pushes(many, none, rounds * PUSHES_PER_ROUND), clones(many, none, source, rounds)
    return [each._replace(what=each.what.replace("requests", "proposals")) for each in figures]


def _propose(cluster: Lab, target: Repository, base: str) -> None:
    readers = [f"reader-{number}" for number in range(OPEN_MAX // OWN_OPEN_MAX)]
    records = {name: user(name) for name in readers}
    records[target.name] = {"grants": dict.fromkeys(readers, "read")}
    assert request(cluster.node(1).url, "PATCH", "/access", body=records).ok

    def propose(number: int, reader: str) -> None:
        remote = Remote(target.remotes[0].url, {"Authorization": f"token {reader}-write"})
        tip, pack = commit(base, f"proposal {number}")
        remote.push([f"refs/for/main/topic-{number}"], ZERO, tip, pack)

    with ThreadPoolExecutor(AT_ONCE) as pool:
        list(pool.map(propose, range(OPEN_MAX), cycle(readers)))
