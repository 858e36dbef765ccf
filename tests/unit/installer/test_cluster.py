"""Taking turns with the other machines, and deciding when a node is current."""

import pytest

from tests.unit.installer.machine import status
from tools.installer.cluster import SLOT_S, STOP_S, Status, await_current, await_turn
from tools.installer.output import InstallError


@pytest.mark.parametrize("number", [1, 2, 3])
@pytest.mark.parametrize("skew_s", [0, -11])
def test_a_node_checks_the_others_and_stops_within_its_own_slot_of_the_first_nodes_clock(
    clock, number, skew_s
):
    state = status()
    began = []
    state["nodes"][number - 1]["health"]["clock_offsets_s"] = {"node-1": skew_s}

    def read():
        began.append(clock.now)
        clock.sleep(3)
        return Status(state)

    for clock.now in range(24):
        await_turn(read, f"node-{number}")
        assert {(at + skew_s) // SLOT_S % 3 for at in (began[-1], clock.now + STOP_S - 0.01)} == {
            number - 1
        }


def test_a_node_that_stops_during_the_wait_for_the_turn_is_noticed(clock):
    with pytest.raises(InstallError, match="node-1"):
        await_turn(lambda: Status(status(down=["node-1"] if clock.now else [])), "node-2")


@pytest.mark.parametrize(("code", "is_down"), [("python-replaced", False), ("", True)])
def test_a_node_that_only_lacks_its_python_does_not_block_the_others_repair(code, is_down):
    state = status(down=["node-3"])
    state["nodes"][2]["health"] = {"write_ready": True, "degraded": "python", "problem_code": code}
    assert bool(Status(state).others_down("node-2")) is is_down


def test_a_status_that_outlasts_every_turn_is_not_trusted(clock):
    with pytest.raises(InstallError, match="cannot take turns"):
        await_turn(lambda: clock.sleep(SLOT_S) or Status(status()), "node-1")


def test_a_node_is_current_in_a_busy_repository_once_it_has_the_version_first_seen(clock):
    states = [
        status(replicas=each)
        for each in ([], [("lagging", 3), ("current", 9)], [("lagging", 9), ("current", 10)])
    ]
    await_current(lambda: Status(states.pop(0)), "node-1", bool, 600)
    assert states == []


def test_the_wait_covers_the_repositories_that_the_status_does_not_list(clock):
    def read():
        state = status() | {"more_repositories": True}
        state["nodes"][0]["health"]["behind_s"] = clock.now if 5 <= clock.now < 40 else 0
        return Status(state)

    await_current(read, "node-1", bool, 600, unreported_s=5)
    assert clock.now == 40


def test_a_divergent_replica_is_not_current(clock):
    with pytest.raises(InstallError, match="ada/web"):
        await_current(
            lambda: Status(status(replicas=[("divergent", 5), ("current", 5)])), "node-1", bool, 600
        )


def suspecting(node, by, **health):
    state = status()
    state["nodes"][by - 1]["health"] |= {
        "peers": [{"node_id": f"node-{node}", "state": "suspected"}],
        **health,
    }
    return Status(state)


def test_a_node_is_not_current_until_the_peers_of_its_region_count_it(clock):
    await_current(
        lambda: suspecting(1, by=2, region="us" if clock.now >= 30 else None), "node-1", bool, 600
    )
    assert clock.now == 30


def test_a_node_is_not_restarted_while_the_other_two_do_not_count_each_other(clock):
    await_turn(lambda: suspecting(1, by=2), "node-1")
    with pytest.raises(InstallError, match="node-2 cannot reach node-3"):
        await_turn(lambda: suspecting(3, by=2), "node-1")
