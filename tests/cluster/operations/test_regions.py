"""Tests all kinds of reads from a read replica in a real two-region cluster. Also runs
``tests.longruns.regions`` briefly.

Clients read while the link is cut, so their answers cannot have come from the home region.
"""

import os
from urllib.request import Request, urlopen

import pytest

from node.cli.client.rest import LOCAL, get, request
from node.cli.command.output import Output
from node.cli.command.repo import settings
from node.cli.deploy.local.home import SSH_ABOVE
from tests.longruns.regions.bounded import bounded
from tests.longruns.regions.outposts import outposts
from tests.longruns.regions.pairs import pairs
from tests.longruns.regions.recovery import recovery
from tests.support.cluster.harness import PATIENCE_S, Work, git
from tests.support.cluster.wall_clock import compiler
from tests.support.regions.deployment import FAR, deployment
from tests.support.values.lfs import FILTER, file_of
from tests.support.values.ssh import need, new_key, ssh_command
from tests.support.waiting import wait

pytestmark = [pytest.mark.cluster, pytest.mark.slow, pytest.mark.xdist_group("regions")]


@pytest.fixture(scope="module")
def shared():
    with deployment(clocks=compiler() is not None) as made:
        yield made
        assert not made.internal_errors()


@pytest.fixture
def regions(shared):
    shared.wait_well()
    return shared


def header_options(headers):
    return [
        word
        for name, value in headers.items()
        for word in ("-c", f"http.extraHeader={name}: {value}")
    ]


@pytest.mark.long
def test_a_partitioned_read_replica_serves_clones_large_files_and_web_pages(regions, tmp_path):
    need("git-lfs")
    name = regions.repository("web")
    work = Work.init(tmp_path / "work")
    logo = os.urandom(300_000)
    work.git("lfs", "install", "--local")
    work.git("lfs", "track", "*.psd")
    (work.path / "logo.psd").write_bytes(logo)
    (work.path / "README.md").write_text("Made in Boston\n")
    work.git("add", ".")
    tip = work.commit()
    work.git(*header_options(regions.headers), "push", f"{regions.far[0].url}/{name}.git", "main")
    replica = regions.read_replica(name)
    sha256 = file_of(logo).sha256
    assert get(replica.url, f"/repos/{name}/refs").body["refs"][0]["oid"] == tip
    wait(
        (replica.data / ".lfs" / sha256[:2] / sha256).exists,
        PATIENCE_S,
        "the read replica has the large file",
    )
    settings.edit(regions.at_home[0].url, name, Output(as_json=True), {"public": True}, None)
    for node in regions.far:
        wait(
            lambda url=node.url: request(url, "GET", f"/repos/{name}", unknown=True).ok,
            PATIENCE_S,
            f"{name} is public",
        )
    with regions.cut():
        for node in regions.far:  # a node without a replica forwards requests to the read replica
            url = f"{node.url}/{name}.git"
            into = tmp_path / node.id
            git(
                *header_options(regions.headers | LOCAL),
                "clone",
                "-q",
                url,
                str(into),
                cwd=tmp_path,
                **FILTER,
            )
            assert Work(into).tip() == tip
            assert (into / "logo.psd").read_bytes() == logo
            page = Request(f"{node.url}/{name}", headers={"Accept": "text/html"})
            with urlopen(page, timeout=PATIENCE_S) as answer:
                assert b"Made in Boston" in answer.read()


@pytest.mark.long
def test_a_read_replica_supports_reads_and_pushes_over_ssh(regions, tmp_path):
    need("ssh")
    keys = {"ada": {"keys": {"desk": {"key": new_key(tmp_path / "id")}}}}
    assert request(regions.at_home[0].url, "PATCH", "/access", body=keys).ok
    (tmp_path / "known_hosts").write_text(regions.cli("ssh", "known-hosts").out)
    name = regions.repository("ssh")
    work = Work.init(tmp_path / "work")
    ssh = {"GIT_SSH_COMMAND": ssh_command(tmp_path)}
    replica = regions.read_replica(name)
    url = f"ssh://git@127.0.0.1:{replica.port + SSH_ABOVE}/{name}.git"
    tip = work.commit(size=2_000_000)
    assert "/3 (quorum 2)" in work.git("push", url, "main", **ssh).said
    assert get(replica.url, f"/repos/{name}/refs").body["refs"][0]["oid"] == tip
    before = bytes_to_europe(regions)
    git("clone", "-q", url, "copy", cwd=tmp_path, **ssh)
    assert Work(tmp_path / "copy").tip() == tip
    assert before > 1_000_000 > bytes_to_europe(regions) - before, (
        "the pack has crossed the link once, and not again"
    )


def bytes_to_europe(regions):
    directions = regions.cli("link", "show", "--json").json()["directions"]
    return sum(each["delivered_bytes"] for each in directions if each["to"] == FAR)


@pytest.mark.long
def test_reads_in_a_remote_region_see_every_push_to_the_home_region(regions):
    assert not pairs(regions, count=60, clients=12).bad


@pytest.mark.skipif(compiler() is None, reason="the clocks need a C compiler")
@pytest.mark.long
def test_read_staleness_stays_bounded_despite_partitions_and_clock_jumps(regions):
    assert not bounded(regions, bound_s=1, cut_s=3.0, rate=20, jump_s=0.1).bad


@pytest.mark.long
def test_commits_from_both_regions_are_kept_under_every_conflict_policy(regions):
    assert not outposts(regions, "always", branches=2, cuts=1, cut_s=3.0, up_s=0.5, rate=4.0).bad


@pytest.mark.long
def test_recovery_from_a_lost_home_region_lists_the_lost_pushes(regions):
    assert not recovery(regions, load_s=1.0, new_nodes=1).bad
