"""``doctor`` must explain why a cluster is stuck, and exit with 1. The suggested commands must fix
it without hanging."""

import random
import shutil
import time
from unittest.mock import patch

import pytest

from node.cli.client.errors import CommandError, Exit
from node.cli.deploy.local import grow, processes, replace
from node.cluster.repair import backfill
from node.cluster.repair.sources import Unrepaired
from node.protocol.recovery import snapshot
from tests.longruns.accidents.accidents import FULL, Accidents
from tests.longruns.accidents.ledger import Ledger
from tests.longruns.accidents.seed import local_cluster

pytestmark = pytest.mark.slow

WEB = "acme/web"


class Operator:
    """A simulated cluster with one repository that has one push."""

    def __init__(self, deployment, simulation):
        self.deployment = deployment
        self.simulation = simulation
        self.ledger = Ledger(deployment)
        self.accidents = Accidents(deployment, self.ledger, random.Random(0))

    def up(self, *options):
        """Starts the cluster and returns the repository's voters."""
        self.deployment.must("up", "--broker", "direct", "--admin", "ada", *options)
        self.ledger.create(WEB, self.deployment.nodes[0])
        return [
            self.deployment.home.load().node(each)
            for each in self.deployment.must("repo", "where", WEB, "--json").json["voters"]
        ]

    def lose(self, *nodes):
        for node in nodes:
            processes.kill(node)
            shutil.rmtree(node.folder)

    def advice(self, *options):
        """Runs ``doctor``.
        Exactly one finding must suggest commands, and that finding is returned."""
        time.sleep(3)
        result = self.deployment.run("doctor", "--json", *options)
        assert result.code == Exit.FAILED
        assert "firewall" not in result.out
        (found,) = [each for each in result.json if each["commands"]]
        return found

    def follow(self, cause, *words):
        found = self.advice()
        assert cause in found["detail"]
        assert all(word in " ".join(found["commands"]) for word in words), found["commands"]
        for line in found["commands"]:
            result = self.deployment.paste(line)
            assert result.code == 0, result.err
        return found

    def assert_healthy(self):
        time.sleep(12)
        result = self.deployment.run("doctor")
        assert result.code == 0, result.out
        self.ledger.audit(random.Random(0))


@pytest.fixture
def operator():
    with local_cluster() as made:
        yield Operator(*made)


@pytest.mark.long
def test_a_repository_is_recovered_after_two_of_its_nodes_are_lost(operator):
    first, second, _ = operator.up("--nodes", 5)
    operator.lose(first, second)
    operator.follow("only one silent node of a region", f"drain {first.id}", f"drain {second.id}")
    watched = operator.deployment.run("node", "list", "--watch")
    assert watched.code == Exit.UNAVAILABLE
    assert "has no majority, such as acme/web" in watched.err
    printed = operator.deployment.run("doctor").out
    assert printed.index("# MAY BE LOST: acme/web: any push after version 2\n") < printed.index(
        " repo recover --id acme/web "
    )
    operator.follow("1 repository has no majority", "--accept-loss")
    operator.follow("until removed", f"remove {first.id}", f"remove {second.id}")
    operator.assert_healthy()
    assert len(operator.deployment.nodes) == 3


@pytest.mark.long
def test_a_cluster_recovers_after_most_nodes_are_lost_with_their_keys(operator):
    first, second, third = operator.up()
    third.config.write_text("# my own note\n" + third.config.read_text())
    assert operator.deployment.run("node", "replace", third.id).code == Exit.USAGE
    operator.lose(first, second)
    operator.follow("too few to change the cluster", "node replace node-1 node-2")
    found = operator.follow(
        "node-1 cannot rejoin", "rejoin --node node-1 --from node-3 --accept-loss"
    )
    assert {each["id"] for each in found["may_lose"]} == {WEB, "gitquorum/access"}
    operator.assert_healthy()
    assert third.config.read_text().startswith("# my own note\n")


@pytest.mark.long
def test_an_interrupted_replacement_can_be_run_again(operator):
    _, second, third = sorted(operator.up(), key=lambda node: node.id)
    operator.lose(second, third)
    with patch.object(replace.brokers, "configure", side_effect=CommandError("interrupted")):
        assert (
            operator.deployment.run("node", "replace", second.id, third.id, "--yes").code
            == Exit.FAILED
        )
    operator.deployment.must("node", "replace", second.id, third.id, "--yes")
    operator.follow("cannot rejoin")
    operator.assert_healthy()


@pytest.mark.long
def test_doctor_prefers_starting_a_stopped_node_to_accepting_data_loss(operator):
    first, second, _ = operator.up()
    for node in (first, second):
        processes.kill(node)
    shutil.rmtree(first.data)
    began_at = time.monotonic()
    started = operator.deployment.run("start", first.id)
    assert started.code == Exit.UNAVAILABLE
    assert "it needs 2 other members with their data" in started.err
    rejoined = operator.deployment.run(
        "rejoin", "--node", first.id, "--from", second.id, "--accept-loss", "--yes"
    )
    assert rejoined.code == Exit.UNAVAILABLE
    assert "it waits for node-2" in rejoined.err
    assert time.monotonic() - began_at < 15
    operator.follow("node-2 is gone", "start node-2")
    operator.assert_healthy()


@pytest.mark.long
def test_a_two_voter_outpost_recovers_from_a_lost_disk_without_data_loss(operator):
    operator.up("--regions", "us:3,eu:2")
    operator.deployment.must("repo", "edit", WEB, "--outpost", "eu", "--writes", "always")
    operator.deployment.must("link", "cut")
    node = operator.deployment.nodes[-1]
    assert operator.ledger.push(WEB, node)
    processes.kill(node)
    shutil.rmtree(node.data)
    processes.start(node)
    operator.follow("link between the regions is cut", "link restore")
    time.sleep(10)
    assert not operator.follow("acme/web (outpost", f"rejoin --node {node.id}")["may_lose"]
    operator.assert_healthy()


@pytest.mark.long
def test_a_repository_resumes_from_the_newest_copy_after_all_voters_are_rolled_back(operator):
    operator.up("--regions", "us:3,eu:2")
    deployment = operator.deployment
    nodes = operator.deployment.nodes[-2:]
    outpost = deployment.must(
        "repo", "edit", WEB, "--outpost", "eu", "--writes", "always", "--json"
    ).json["id"]
    deployment.must("link", "cut")
    for node in nodes:
        assert operator.ledger.push(WEB, node)
        time.sleep(1)
        processes.kill(node)
        shutil.copytree(node.data, node.folder / "old")
        processes.start(node)
        time.sleep(5)
    deployment.must("kill", nodes[0].id)
    deployment.must("kill", nodes[1].id)
    deployment.must("link", "restore")
    for node in nodes:  # each node rejoins on an empty disk, so its saved copy becomes outdated
        shutil.rmtree(node.data)
        processes.start(node)
    time.sleep(10)
    for node in nodes:
        processes.kill(node)
        shutil.rmtree(node.data)
        (node.folder / "old").rename(node.data)
        processes.start(node)
    time.sleep(10)
    refused = deployment.run("repo", "recover", "--id", outpost, "--accept-loss")
    assert refused.code
    assert f"rejoin --node {nodes[1].id}" in refused.err
    for node in reversed(nodes):
        operator.follow("acme/web (outpost", f"rejoin --node {node.id}")
    operator.assert_healthy()  # no loss was accepted, so every push must still exist


@pytest.mark.long
def test_doctor_reports_a_removed_node_in_both_node_and_cluster_checks(operator):
    operator.up("--nodes", 4)
    before = operator.deployment.home.load()
    node = before.nodes[0]
    operator.deployment.must("node", "drain", node.id, "--watch")
    operator.deployment.must("kill", node.id)
    operator.deployment.must("node", "remove", node.id, "--yes")
    operator.deployment.home.save(before)
    processes.start(node)
    own = operator.deployment.paste(f"gitquorum -C {node.folder} doctor --json")
    assert [each["check"] for each in own.json if each["state"] == "problem"] == ["removed"]
    operator.follow("node-1 was removed", "node remove node-1")
    operator.assert_healthy()


@pytest.mark.long
def test_a_node_with_a_full_disk_blocks_a_drain_but_can_be_removed(operator):
    voters = operator.up("--nodes", 4)
    (spare,) = set(operator.deployment.nodes) - set(voters)
    operator.accidents.configure(spare, FULL + spare.config.read_text())
    drained = operator.deployment.run("node", "drain", voters[0].id, "--watch")
    assert drained.code == Exit.UNAVAILABLE
    assert "its disk has no room" in drained.err
    operator.deployment.must("node", "drain", voters[0].id, "--stop")
    time.sleep(5)
    operator.follow(
        f"{spare.id} cannot write: Disk full", f"drain {spare.id}", f"remove {spare.id}"
    )
    operator.assert_healthy()


@pytest.mark.long
def test_an_interrupted_cluster_expansion_can_be_completed(operator):
    operator.up()
    with patch.object(grow, "admit", side_effect=KeyboardInterrupt):
        assert operator.deployment.run("up", "--nodes", 4).code
    operator.follow("node-4 runs, but has not been added", " up")
    operator.assert_healthy()


def test_a_node_is_restarted_after_it_has_stopped_itself(operator):
    node, *_ = operator.up()
    operator.simulation.loop.call_soon(
        processes.running(node).runtime.membership._stop, "node-2", "it is outdated"
    )
    operator.follow("This node is stopped", "kill node-1", "start node-1")
    operator.assert_healthy()


@pytest.mark.long
def test_a_repository_is_recovered_if_no_node_has_its_complete_history(operator):
    first, second, survivor = operator.up()
    processes.kill(survivor)
    for _ in range(6):
        assert operator.ledger.push(WEB, first)
    with (
        patch.object(snapshot, "FAR", 2),
        patch.object(backfill, "fill", side_effect=Unrepaired("not yet")),
    ):
        processes.start(survivor)
        time.sleep(5)
        operator.lose(first, second)
    operator.follow("too few to change the cluster")
    operator.follow("cannot rejoin")
    time.sleep(20)
    operator.follow(
        "no node has the complete record of past pushes to acme/web",
        "--archived",
        "repo recover",
        "--no-archived",
    )
    time.sleep(backfill.RETRY.longest_s)
    operator.assert_healthy()
