"""A node's limits follow the cores and the memory that it may use."""

from types import SimpleNamespace

import pytest

from node.config import capacity
from node.config.capacity import GIB, MIB, Capacity, machine_bytes, machine_cores
from node.service.workers.lanes import Lanes


@pytest.fixture
def cgroups(tmp_path, monkeypatch):
    """A machine with 64 cores, of which 48 may be used, and 96 GiB. Returns a function that writes
    a cgroup's file."""
    (tmp_path / "own").write_text("5:cpu,cpuacct:/c/d\n4:memory:/c\n0::/a.slice/b\n")
    monkeypatch.setattr(capacity, "CGROUPS", tmp_path)
    monkeypatch.setattr(capacity, "OWN_CGROUPS", tmp_path / "own")
    monkeypatch.setattr(capacity.os, "cpu_count", lambda: 64)
    monkeypatch.setattr(capacity.os, "sched_getaffinity", lambda _: range(48))
    monkeypatch.setattr(capacity.psutil, "virtual_memory", lambda: SimpleNamespace(total=96 * GIB))

    def write(file, text):
        (tmp_path / file).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / file).write_text(f"{text}\n")

    return write


def config(*hosts, cores=0, memory_bytes=0):
    urls = {number: f"http://{host}:{3000 + number}" for number, host in enumerate(hosts)}
    return SimpleNamespace(me=0, urls=urls, cores=cores, memory_bytes=memory_bytes)


@pytest.mark.parametrize(("said", "expected"), [("max", 96 * GIB), (64 * MIB, 64 * MIB)])
@pytest.mark.parametrize(
    "file",
    ["memory.max", "a.slice/memory.max", "a.slice/b/memory.max", "memory/c/memory.limit_in_bytes"],
)
def test_the_memory_limit_of_a_container_or_service_is_respected(cgroups, file, said, expected):
    cgroups(file, said)
    assert machine_bytes() == expected


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        ({}, 48),
        ({"cpu.max": "max 100000"}, 48),
        ({"cpu.max": "50000 100000"}, 1),
        ({"a.slice/cpu.max": "250000 100000", "a.slice/b/cpu.max": "800000 100000"}, 3),
        ({"a.slice/b/cpu.max": "9900000 100000"}, 48),
        ({"other/cpu.max": "100000 100000"}, 48),
        ({"cpu/c/cpu.cfs_quota_us": 200000, "cpu/c/cpu.cfs_period_us": 50000}, 4),
        ({"cpu/c/d/cpu.cfs_quota_us": -1, "cpu/c/d/cpu.cfs_period_us": 100000}, 48),
    ],
)
def test_the_lowest_of_affinity_and_cpu_quotas_counts(cgroups, files, expected):
    for file, text in files.items():
        cgroups(file, text)
    assert machine_cores() == expected


def test_nodes_on_one_host_divide_its_memory_and_share_its_cores(cgroups):
    assert Capacity.of(config("a", "b", "c")) == Capacity(48, 96 * GIB)
    assert Capacity.of(config("a", "a", "a")) == Capacity(48, 32 * GIB)


def test_the_settings_override_the_machine(cgroups):
    assert Capacity.of(config("a", cores=6, memory_bytes=GIB)) == Capacity(6, GIB)


@pytest.mark.parametrize(
    ("cores", "memory_gib", "expected"),
    [
        (1, 0.5, (2, 3, 2, 1, 16, 8, 2, 32, 512)),
        (2, 4, (2, 3, 4, 1, 16, 8, 2, 32, 512)),
        (8, 32, (8, 9, 16, 4, 16, 8, 4, 256, 1024)),
        (64, 256, (64, 65, 128, 32, 128, 64, 16, 1024, 1024)),
        (64, 2, (4, 5, 2, 2, 16, 8, 2, 32, 512)),
    ],
)
def test_limits_grow_with_the_machine(cores, memory_gib, expected):
    machine = Capacity(cores, int(memory_gib * GIB))
    pages = Lanes.for_pages(machine)
    assert expected == (
        pages.quick.load.limit,
        Lanes.for_rest(machine).quick.load.limit,
        pages.long.load.limit,
        pages.anonymous.load.limit,
        machine.fetches,
        machine.pushes,
        machine.pack_threads,
        machine.cache_bytes // MIB,
        machine.walk_bytes // MIB,
    )
