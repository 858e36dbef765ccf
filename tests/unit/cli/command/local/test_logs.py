"""``gitquorum logs``: merging, filtering, escaping and following the logs of nodes."""

import json
from contextlib import closing
from pathlib import Path

import pytest

from node.__main__ import main
from node.cli.client.errors import Exit
from node.cli.command.local.logs import NodeLog
from node.cli.deploy.local.home import Cluster, Home
from node.cli.deploy.local.init import init

Captured = pytest.CaptureFixture[str]


@pytest.fixture
def cluster(tmp_path: Path) -> Cluster:
    return init(Home(tmp_path / "cluster"))


def write(file: Path, second: int, event: str, **fields: object) -> None:
    with file.open("a") as log:
        log.write(
            json.dumps(
                {
                    **fields,
                    "event": event,
                    "level": "info",
                    "timestamp": f"2026-12-26T05:00:{second:02}.123456Z",
                }
            )
            + "\n"
        )


def logs(cluster: Cluster, capsys: Captured, *options: str) -> list[str]:
    assert main(["-C", str(cluster.nodes[0].folder.parent), "logs", *options]) == Exit.OK
    return capsys.readouterr().out.splitlines()


def test_current_and_rotated_logs_of_all_nodes_are_merged_by_time(
    cluster: Cluster, capsys: Captured
) -> None:
    one, two, _ = cluster.nodes
    write(one.folder / "log.1", 1, "first")
    write(two.log, 2, "second", reason="no majority", ms=7, repository="")
    write(one.log, 3, "third", exception="Traceback\n  here")
    with two.log.open("a") as log:
        log.write("Fatal Python error\n")
    assert logs(cluster, capsys) == [
        "2026-12-26 05:00:01.123 node-1 info    first",
        '2026-12-26 05:00:02.123 node-2 info    second  reason="no majority"  ms=7',
        "2026-12-26 05:00:02.123 node-2 error   Fatal Python error",
        "2026-12-26 05:00:03.123 node-1 info    third",
        "    Traceback",
        "      here",
    ]
    assert [
        json.loads(line)["event"]
        for line in logs(cluster, capsys, "--node", "1", "-n", "1", "--json")
    ] == ["third"]


def test_filtering_by_transaction_shows_the_lines_of_every_attempt(
    cluster: Cluster, capsys: Captured
) -> None:
    for node, txn in zip(cluster.nodes, ("2026-ab", "2026-cd", "2026-ab.2"), strict=True):
        write(node.log, 1, "voted", transaction=txn)
    assert [line.split()[2] for line in logs(cluster, capsys, "--tx", "2026-ab.2")] == [
        "node-1",
        "node-3",
    ]
    assert (
        main(["-C", str(cluster.nodes[0].folder.parent), "logs", "--tx", "2026-ef"])
        == Exit.NOT_FOUND
    )
    assert "gitquorum tx show 2026-ef" in capsys.readouterr().err


def test_client_input_cannot_inject_terminal_escapes(cluster: Cluster, capsys: Captured) -> None:
    write(cluster.nodes[0].log, 1, "request", reason="\x1b[2J\nforged", what="a \x9b\u202e \ud800")
    (line,) = logs(cluster, capsys)
    assert line.isprintable()


def test_follow_mode_loses_no_lines_on_rotation_or_partial_writes(cluster: Cluster) -> None:
    node = cluster.nodes[0]
    with closing(NodeLog(node, "")) as log:
        assert not list(log.all_lines())
        write(node.log, 1, "a")
        with node.log.open("a") as file:
            file.write('{"timestamp": "2026", ')
        assert [line["event"] for line in log.new()] == ["a"]
        with node.log.open("a") as file:
            file.write('"event": "b"}\n')
        node.log.rename(node.folder / "log.1")
        write(node.log, 3, "c")
        assert [line["event"] for line in log.new()] == ["b", "c"]
        assert not list(log.new())
