"""Checks of Git LFS: missing files, the bucket, and the upload limit of a proxy."""

from contextlib import closing, suppress

from node.command.client import NodeSilent
from node.command.doctor.check import Check, Statuses, by_answer
from node.command.local.home import Cluster, Home
from node.command.remote.cluster import RemoteHome
from node.command.transfers import Connection
from node.config import Config


def large_files(statuses: Statuses) -> list[Check]:
    """Reports nodes that lack large files, because those files then have fewer copies (L6)."""
    checks, wait = [], "do not remove a disk meanwhile; if this persists, gitquorum verify lists the files"
    for count, nodes in by_answer(statuses, "lfs_missing").items():
        if count is None:
            checks.append(Check("large files", "note", f"not counted yet on {nodes}"))
        elif count:
            checks.append(Check("large files", "problem", f"{count:,} missing on {nodes}", wait))
    stores = by_answer(statuses, "lfs_store")
    if len(stores) > 1:
        differing = "; ".join(f"{nodes}: {store or 'none'}" for store, nodes in stores.items())
        checks.append(Check("lfs_store", "problem", differing, "set the same value in each node.toml, and restart the nodes"))
    elif store := next(iter(stores), ""):
        checks.append(Check("lfs_store", "note", f"new large files are as durable as {store}; no node has a copy"))
    return checks


def bucket_works(statuses: Statuses) -> list[Check]:
    fix = "check lfs_endpoint, lfs_access_key, lfs_secret_key and the bucket's policy: docs/lfs.md"
    problems = by_answer(statuses, "lfs_store_problem")
    return [Check("bucket", "problem", f"{nodes}: {problem}", fix) for problem, nodes in problems.items() if problem]


def large_bodies(home: Home, cluster: Cluster) -> list[Check]:
    """Detects a proxy that refuses large requests, as nginx does above 1 MB. A node's own refusal has a different error."""
    urls: set[str | None] = {home.url} if isinstance(home, RemoteHome) else set()
    for node in cluster.nodes:
        with suppress(ValueError, OSError):  # ``configurations`` reports these errors
            urls.add(Config.from_file(node.config).public_url)
    fix = "raise the proxy's limit: docs/deployment.md, Behind a proxy"
    return [
        Check("proxy", "problem", f"{url} refuses an upload of 2 MiB", fix) for url in sorted(filter(None, urls)) if _cuts(url)
    ]


def _cuts(url: str) -> bool:
    with (
        closing(Connection(url, 3.0)) as connection,
        suppress(NodeSilent),
        connection.request("PUT", "/doctor/doctor.git/info/lfs/probe", {}, bytes(2 * 1024**2)) as response,
    ):
        return response.status == 413
    return False
