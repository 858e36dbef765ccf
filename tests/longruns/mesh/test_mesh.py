"""Stock clients work through a service mesh while a node is killed and all pods restart."""

import time
from contextlib import ExitStack

import pytest

from node.cli.client.rest import request
from node.cli.deploy.local.rabbitmq import server_script
from tests.longruns.mesh.envoy import PROGRAM
from tests.longruns.mesh.pods import PODS, Mesh
from tests.support.cluster.traffic import Account, Job, Traffic
from tests.support.cluster.wall_clock import compiler
from tests.support.values.ssh import need
from tests.support.waiting import wait

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.slow,
    pytest.mark.long,
    pytest.mark.skipif(not PROGRAM.exists(), reason="Envoy is not installed: tools/envoy"),
    pytest.mark.skipif(not compiler(), reason="there is no C compiler"),
]

REPOSITORY = "ada/web"
LARGE = (
    Job("push", 5_000_000),
    Job("push", 5_000_000, ssh=True),
    Job("upload", 5_000_000),
    Job("download"),
    Job("clone"),
    Job("clone", ssh=True),
)
"""These exceed the megabyte that git and Envoy buffer, so they are streamed."""
STEADY = (
    Job("push", 200),
    Job("list"),
    Job("push", 300_000),
    Job("push", 200, ssh=True),
    Job("upload", 100_000),
    Job("fetch", ssh=True),
    Job("push", 1_200_000),
    Job("download"),
)
PRE_STOP_S = 2
"""The chart waits longer, because a real control plane is slower to tell the gateway."""
LATE_S = 1


@pytest.mark.parametrize(
    ("broker", "http2"), [(False, False), (True, True)], ids=["direct-http1", "rabbitmq-http2"]
)
def test_no_push_is_lost_or_misreported_in_a_mesh(tmp_path, broker, http2):
    need("git-lfs", "ssh")
    if broker and not server_script():
        pytest.skip("rabbitmq-server is not installed: tools/system")
    with ExitStack() as stack:
        mesh = Mesh(tmp_path, stack, broker=broker, http2=http2)
        account = Account(tmp_path, mesh.pods[1].gitquorum)
        voters = create_repository(mesh, account)
        (outsider,) = set(PODS) - set(voters)
        traffic = Traffic(account, REPOSITORY)

        check_large_requests(mesh, traffic, voters[0], outsider)
        check_proxies_carry_everything(mesh, outsider, broker, http2)
        favorite = max(voters, key=lambda voter: forwarded_bytes(mesh, outsider, voter))
        check_kill(mesh, traffic, favorite, outsider)
        check_death_after_deciding(mesh, traffic, favorite, outsider)
        check_rolling_restart(mesh, traffic)

        for number in PODS:
            assert traffic.send(mesh.route(number), Job("list")).ok
        assert traffic.send(mesh.route(), Job("clone")).ok
        assert traffic.untruths() == []
        mesh.pods[1].gitquorum("doctor")


def create_repository(mesh, account):
    """Returns the numbers of its voters."""
    url = mesh.route().http
    created = request(url, "POST", "/repos", body={"repo_id": REPOSITORY}, headers=account.headers)
    assert created.status == 201, created
    where = request(url, "GET", f"/repos/{REPOSITORY}/voters", headers=account.headers)
    return [int(name.removeprefix("node-")) for name in where.body["voters"]]


def check_large_requests(mesh, traffic, voter, outsider):
    for number in (voter, outsider):
        for job in LARGE:
            sent = traffic.send(mesh.route(number), job)
            assert sent.ok, sent


def check_proxies_carry_everything(mesh, outsider, broker, http2):
    forwarding = mesh.pods[outsider].sidecar
    sent = sum(forwarded_bytes(mesh, outsider, number) for number in PODS)
    assert sent > sum(job.size for job in LARGE)
    assert forwarding.count(r"http\.outbound\.downstream_rq_1xx") > 0
    for pod in mesh.pods.values():
        count = pod.sidecar.count
        assert count(r"listener\..*\.ssl\.handshake") > 0
        assert count(r"listener\..*\.ssl\.no_certificate") == 0
        assert bool(count(r"http\.inbound\.downstream_rq_http2_total")) == http2
        assert bool(count(r"cluster\.broker\.upstream_cx_tx_bytes_total")) == broker


def check_kill(mesh, traffic, voter, outsider):
    """The sidecar outlives its node, and answers 503 in its place."""
    victim = mesh.pods[voter]
    others = [number for number in PODS if number != voter]
    with traffic.running([(mesh.route(number), STEADY) for number in others]):
        wait_for_requests(traffic, 6)
        killing_at = time.monotonic()
        victim.node.kill()
        victim.node.wait()
        killed_at = time.monotonic()
        assert traffic.send(mesh.route(voter), Job("push", 200)).refused
        wait_for_requests(traffic, len(others) * len(STEADY))

    assert mesh.pods[outsider].sidecar.count(rf"cluster\.pod-{voter}\.upstream_rq_503") > 0
    assert victim.sidecar.count(r"cluster\.node\.upstream_cx_connect_fail") > 0
    for each in traffic.requests:
        to_victim = each.route == mesh.route(voter)
        under_way = each.began_at < killed_at and each.ended_at > killing_at
        forwarded = each.route == mesh.route(outsider)
        assert each.ok or to_victim or (forwarded and under_way), each


def check_death_after_deciding(mesh, traffic, voter, outsider):
    """The sidecar's 503 is no refusal if it answers a push that the node has taken."""
    victim = mesh.pods[voter]
    victim.start_node(GITQUORUM_FAULT_POINTS='["before-commit-sent"]')
    victim.wait_ready()

    def failed_push():
        sent = traffic.send(mesh.route(outsider), Job("push", 200))
        return None if sent.ok else sent

    lost = wait(failed_push, what="a push is forwarded to the node that then dies")
    assert "fault before-commit-sent fired" in victim.log.read_text()
    assert "outcome unknown" in lost.said
    (ref,) = lost.refs
    assert ref in traffic.send(mesh.route(outsider), Job("list")).refs
    victim.node.wait(10)
    victim.start_node()
    victim.wait_ready()


def check_rolling_restart(mesh, traffic):
    before = len(traffic.requests)
    with traffic.running([(mesh.route(), STEADY), (mesh.route(), STEADY[::-1])]):
        for pod in mesh.pods.values():
            restart(mesh, pod)
    assert [each for each in traffic.requests[before:] if not each.ok] == []


def restart(mesh, pod):
    """The sidecar drains before its node is told to stop, and starts after the new node."""
    others = [number for number in PODS if number != pod.number]
    pod.sidecar.drain()
    mesh.publish(others)
    time.sleep(PRE_STOP_S)
    pod.node.terminate()
    assert pod.node.wait(40) == 0
    assert pod.sidecar.count(r"http\.inbound\.downstream_cx_drain_close") > 0
    pod.sidecar.kill()

    def retries():
        name = rf"cluster\.pod-{pod.number}\.upstream_rq_retry"
        return sum(mesh.pods[number].sidecar.count(name) for number in others)

    retries_before = retries()
    pod.start_node()
    wait(lambda: pod.probe("/livez") == 200, what="the node runs")
    time.sleep(LATE_S)
    assert pod.probe("/readyz") == 503
    wait(lambda: retries() > retries_before, what="a proxy retries", pause_s=0.2)
    pod.sidecar.start()
    pod.wait_ready()
    mesh.publish(PODS)


def forwarded_bytes(mesh, sender, receiver):
    return mesh.pods[sender].sidecar.count(rf"cluster\.pod-{receiver}\.upstream_cx_tx_bytes_total")


def wait_for_requests(traffic, more):
    wanted = len(traffic.requests) + more
    wait(lambda: len(traffic.requests) >= wanted, 120, "the clients go on")
