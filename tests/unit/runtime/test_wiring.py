"""Packages must call each other directly.
A stored callback would hide a dependency from the import contract."""

import asyncio
from collections.abc import Iterator
from functools import partial
from types import FunctionType, MethodType

from node.common.jobs import Job
from tests.support.in_process.runtime import A, InProcessCluster, simulated


def package_of(module: str) -> str:
    """Returns the part, or the layer if the part's layers are separate components."""
    has_layers = module.startswith(("node.cluster.", "node.records.", "node.service.delivery."))
    return ".".join(module.split(".")[: 3 if has_layers else 2])


def kept(thing: object, seen: set[int]) -> Iterator[str]:
    """Searches ``thing`` recursively, and yields each attribute that stores functions from another
    package."""
    module = type(thing).__module__
    if id(thing) in seen or module.startswith("tests.support.fakes"):
        return
    if isinstance(thing, Job):  # a job calls the component that has declared it
        return
    seen.add(id(thing))
    if isinstance(thing, dict | list | tuple | set):
        for each in thing.values() if isinstance(thing, dict) else thing:
            yield from kept(each, seen)
    elif module.startswith("node."):
        for name in (*getattr(thing, "__dict__", ()), *getattr(thing, "__slots__", ())):
            value = None if name == "__weakref__" else getattr(thing, name, None)
            value = value.func if isinstance(value, partial) else value
            yield from kept(value, seen)
            stored = value if isinstance(value, list | tuple) else [value]
            if any(
                isinstance(each, FunctionType | MethodType)
                and package_of(each.__module__) != package_of(module)
                for each in stored
            ):
                yield f"{type(thing).__name__}.{name}"


@simulated
async def test_packages_store_only_the_expected_callbacks_into_other_packages() -> None:
    async with InProcessCluster() as cluster:
        await cluster.create(A)
        await asyncio.sleep(1)
        assert sorted(kept(cluster[A].runtime, set())) == [
            "Adapters.commits",  # calls an adapter
            "Adapters.show_voucher",  # calls an adapter
            "AddressFinder._probe",  # calls an adapter
            "Attention._commits",  # calls an adapter
            "Catalog._subscribers",
            *["Combiner._run"] * 3,  # a generic part that calls its owner
            *["ConcurrencyLimiter._advances"] * 2,  # the same, for reads and for writes
            "FeedSubscribers._on_changes",
            "FeedSubscribers._on_resets",
            "GarbageCollector._borrowed",  # the service reads other repositories' pointers
            "GarbageCollector._preparations",  # pull requests keep their commits first
            "Heartbeats._links",
            "Heartbeats._on_stall",
            "Heartbeats._since",
            "HookEdges.keys",  # calls an adapter
            # Stays within one layer, shared by webhooks and maintenance.
            "IncomingCopies._copy_cursors",
            "Inspections._subscribers",
            "JournalFeed._flush",  # calls its journal, which is a fake here
            "JournalFeed._query",
            "Locator._answer",  # the same function answers local and remote queries
            "Membership._on_losses",
            "MirrorDelivery._download",  # the service checks a bucket's files while it reads them
            "NodeService._probe",  # calls an adapter
            "NodeSnapshots._make_provable",  # a migration, which services may not import
            "Nodes._save",  # calls an adapter
            "Nodes._subscribers",
            "OwnerRequests._commits_for",  # calls an adapter
            "Peers._on_pongs",
            "Peers._on_suspicion",
            "PullWriter._commits_for",  # calls an adapter
            "StoredBlobs._blob_of",  # reads the index of names and rights
            "StoredEntries._entry_of",  # the same
            "Vouchers._show",  # calls an adapter
        ]
