"""Tests the image in a cluster: pushes go through published ports, and containers are killed,
stopped and restarted."""

import http.client
import re
import threading
import time
from urllib.parse import urlencode, urlsplit
from urllib.request import HTTPCookieProcessor, ProxyHandler, build_opener

import pytest

from node.cli.client.rest import request
from tests.containers.containers import STOP_TIMEOUT_S, Containers
from tests.support.cluster.harness import NODES, Work, git
from tests.support.waiting import wait
from tests.support.wire import PUSH_TYPE, ZERO, push_body, report_of

pytestmark = [
    pytest.mark.container,
    pytest.mark.slow,
    pytest.mark.long,
    pytest.mark.xdist_group("containers"),
]

MAIN = "refs/heads/main"
DRAIN_S = 10.0
"""The value of ``Limits.drain_s``: how long running requests may continue after SIGTERM."""


def test_a_push_to_one_container_is_cloned_from_another(containers: Containers, work: Work) -> None:
    name = containers.create()
    tip = work.commit("first")
    pushed = work.git("push", containers.url(1, name), "HEAD:main")
    # Only two copies are guaranteed, because the response waits just 0.1 s for the slowest node.
    assert re.search("committed on [23]/3", pushed.err), pushed.err
    wait(
        lambda: containers.states(1, name) == ["current"] * 3, 30, "all three replicas are current"
    )
    git(
        "clone",
        "--quiet",
        "--branch",
        "main",
        containers.url(3, name),
        "copy",
        cwd=work.path.parent,
    )
    assert Work(work.path.parent / "copy").tip() == tip


def test_a_container_serves_the_page(containers: Containers, work: Work) -> None:
    """The image must contain the templates and static files, and must be able to start the page
    renderer."""
    name = containers.create()
    work.commit("seen in a browser")
    work.git("push", containers.url(1, name), "HEAD:main")
    browser = build_opener(ProxyHandler({}), HTTPCookieProcessor())
    url = containers.url(2)
    browser.addheaders = [("Accept", "text/html"), ("Origin", url)]

    def read(path: str, **form: str) -> str:
        with browser.open(url + path, urlencode(form).encode() or None, timeout=30) as answer:
            return str(answer.read().decode())

    read("/-/sign-in", token=containers.operator.word())
    page = read(f"/{name}")
    assert "seen in a browser" in page
    files = re.findall(r'"(/[^"]+\.(?:css|js|svg))[?"]', page)
    assert {file.rpartition(".")[2] for file in files} == {"css", "js", "svg"}
    assert all(map(read, files))


def test_a_killed_container_catches_up_after_a_restart(containers: Containers, work: Work) -> None:
    name = containers.create()
    containers.node(2).kill()
    tip = work.commit("without node-2")
    assert "committed on 2/3" in work.git("push", containers.url(1, name), "HEAD:main").err
    containers.node(2).start()
    wait(lambda: containers.ready(), 60, "node-2 is back")
    wait(
        lambda: containers.states(1, name) == ["current"] * 3, 30, "all three replicas are current"
    )
    assert containers.refs(2, name)[MAIN] == tip


def test_pushes_succeed_after_the_rabbitmq_container_restarts(
    containers: Containers, work: Work
) -> None:
    name = containers.create()
    work.commit("before")
    work.git("push", containers.url(1, name), "HEAD:main")
    containers.rabbitmq.stop(timeout=2)
    work.commit("without a broker")
    assert "committed on" in work.git("push", containers.url(1, name), "HEAD:main").err
    assert not containers.ready(), "the nodes report the broker"
    containers.rabbitmq.start()
    wait(containers.ready, 90, "the nodes found the broker again")
    tip = work.commit("with the broker")
    work.git("push", containers.url(1, name), "HEAD:main")
    assert {containers.refs(node, name)[MAIN] for node in NODES} == {tip}


def test_a_push_in_progress_completes_despite_sigterm(containers: Containers, work: Work) -> None:
    """SIGTERM arrives when half of the request has been sent.
    The other half follows, and the node answers."""
    name = containers.create()
    first = work.commit("first")
    work.git("push", containers.url(2, name), "HEAD:main")
    tip = work.commit("under way", size=20_000)
    body = push_body([(first, tip, MAIN)], work.pack(tip, first))
    parts = urlsplit(containers.url(1))
    client = http.client.HTTPConnection(parts.hostname or "", parts.port, timeout=30)
    client.putrequest("POST", f"/{name}.git/git-receive-pack")
    client.putheader("Authorization", f"Bearer {containers.operator.secret()}")
    client.putheader("Content-Type", PUSH_TYPE)
    client.putheader("Content-Length", str(len(body)))
    client.endheaders(body[: len(body) // 2])
    wait_until_read(parts.netloc)

    node = containers.node(1)
    since = time.time()
    stopping = threading.Thread(target=node.stop, kwargs={"timeout": STOP_TIMEOUT_S})
    began = time.monotonic()
    stopping.start()
    wait(lambda: b'"draining"' in node.logs(since=since), 10, "node-1 drains")
    assert request(f"http://{parts.netloc}", "GET", "/readyz", timeout_s=5).status == 503
    client.send(body[len(body) // 2 :])
    answer = client.getresponse()
    report = report_of(answer.read())
    client.close()
    stopping.join(STOP_TIMEOUT_S + 5)
    seconds = time.monotonic() - began

    assert answer.status == 200
    assert report.refs == {MAIN: "ok"}
    assert exit_code(node) == 0
    assert seconds < DRAIN_S
    assert containers.refs(3, name)[MAIN] == tip


def test_a_stalled_push_does_not_delay_shutdown_beyond_the_deadline(
    containers: Containers, work: Work
) -> None:
    name = containers.create()
    tip = work.commit("never sent whole", size=20_000)
    body = push_body([(ZERO, tip, MAIN)], b"PACK")
    parts = urlsplit(containers.url(1))
    client = http.client.HTTPConnection(parts.hostname or "", parts.port, timeout=30)
    client.putrequest("POST", f"/{name}.git/git-receive-pack")
    client.putheader("Authorization", f"Bearer {containers.operator.secret()}")
    client.putheader("Content-Type", PUSH_TYPE)
    client.putheader("Content-Length", str(len(body) + 1000))
    client.endheaders(body)
    wait_until_read(parts.netloc)
    node = containers.node(1)
    began = time.monotonic()
    node.stop(timeout=STOP_TIMEOUT_S)
    seconds = time.monotonic() - began
    client.close()
    assert exit_code(node) == 0
    assert seconds < DRAIN_S + 8
    assert containers.refs(2, name) == {}


def test_pushes_to_a_stopping_node_are_either_stored_or_refused(
    containers: Containers, work: Work
) -> None:
    """Pushes repeatedly to the node that gets SIGTERM. Every acknowledged push must be in the other
    nodes' history."""
    name = containers.create()
    url = containers.url(1, name)
    node = containers.node(1)
    acknowledged: list[str] = []
    stopping = threading.Timer(1.0, node.stop, kwargs={"timeout": STOP_TIMEOUT_S})
    give_up_at = time.monotonic() + 60
    while True:
        assert time.monotonic() < give_up_at, (
            "pushes to a node that was told to stop are still taken"
        )
        tip = work.commit(f"push {len(acknowledged)}")
        pushed = work.git("push", url, "HEAD:main", ok=False)
        if pushed.code != 0:
            break
        acknowledged.append(tip)
        if len(acknowledged) == 1:
            stopping.start()
    assert acknowledged, f"the first push was refused, before SIGTERM: {pushed.err}"
    stopping.join(STOP_TIMEOUT_S + 5)
    assert exit_code(node) == 0
    there = containers.refs(2, name)[MAIN]
    assert there in (acknowledged[-1], tip), (
        "what was acknowledged last is the tip, or the one after it, told unknown"
    )
    assert there == acknowledged[-1] or "unknown" in pushed.err


def test_pid_1_reaps_orphaned_processes(containers: Containers) -> None:
    node = containers.node(1)
    assert node.exec_run(["sh", "-c", "(sleep 0.2 &) ; exit 0"]).exit_code == 0
    rows: list[str] = []

    def reaped() -> bool:
        """Poll this check. An exiting child is briefly a zombie, and a new child looks like a
        second node until it execs."""
        rows[:] = [" ".join(row) for row in node.top()["Processes"]]
        nodes = sum("gitquorum serve" in row and "tini" not in row for row in rows)
        return nodes == 1 and not any("sleep" in row or "defunct" in row for row in rows)

    try:
        wait(reaped, 30, "the orphan is gone, and one node is left", 0.2)
    finally:
        print(*rows, sep="\n")  # noqa: T201  # pytest shows it with a failure
    assert sum("tini" in row for row in rows) == 1


def wait_until_read(address: str) -> None:
    """Waits until the node has begun to read an earlier request.
    The proof is that the node answers newer requests."""
    for _ in range(3):
        assert request(f"http://{address}", "GET", "/livez", timeout_s=30).ok
        time.sleep(0.15)


def exit_code(container: object) -> int:
    container.reload()  # type: ignore[attr-defined]
    state = container.attrs["State"]  # type: ignore[attr-defined]
    assert state["Status"] == "exited", state
    return int(state["ExitCode"])
