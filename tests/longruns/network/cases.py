"""The cases. The first line of each docstring is shown by ``--list``."""

import time

from node.cli.client.rest import LOCAL
from tests.longruns.network.nodes import PORT, route
from tests.longruns.network.topology import HOSTS
from tests.support.cluster.traffic import Job
from tests.support.waiting import wait

OUTAGE_WAIT_S = 15
"""The default of ``outage_wait_s``."""
SLACK_S = 5
"""For noticing an outage, and for git itself."""

SMALL = (Job("push", 200), Job("list"), Job("push", 30_000, ssh=True), Job("fetch"))
MEDIUM = (
    Job("push", 30_000),
    Job("push", 300_000, ssh=True),
    Job("fetch"),
    Job("upload", 300_000),
    Job("push", 100_000),
    Job("download"),
    Job("push", 300_000),
    Job("fetch", ssh=True),
)
LARGE = (
    Job("push", 1_500_000),
    Job("push", 100_000, ssh=True),
    Job("upload", 1_500_000),
    Job("push", 300_000),
    Job("download"),
    Job("push", 1_500_000, ssh=True),
    Job("fetch", ssh=True),
)


def clean(trial):
    """The control has no fault."""
    trial.check_idle_traffic()
    with trial.working(MEDIUM, seconds=5):
        pass
    trial.check_traffic()
    trial.check_healthy_nodes_stayed_ready()


def thin_3(trial):
    """All links have 3 Mbit/s, and carry pushes of 30 to 300 kB."""
    _work_on_thin_links(trial, 3, MEDIUM)
    trial.check_doctor("thin link")


def thin_8(trial):
    """All links have 8 Mbit/s, and carry pushes of up to 1.5 MB."""
    _work_on_thin_links(trial, 8, LARGE)


def many_refs(trial):
    """All links have 3 Mbit/s, and carry pushes of 2,000 refs."""
    trial.faults.limit(3)
    trial.send(trial.voters[0], Job("push", 200, refs=2000))
    trial.send(trial.outsiders[0], Job("push", 200, ssh=True, refs=2000))
    trial.check_traffic()


def catch_up(trial):
    """A voter has missed 4.5 MB, and catches up at 8 Mbit/s."""
    behind = trial.voters[2]
    trial.faults.cut(behind)
    for job in (Job("push", 1_500_000), Job("upload", 1_500_000), Job("push", 1_500_000)):
        trial.send(trial.voters[0], job)
    version = trial.nodes.ask(trial.voters[0], "GET", trial.path)["version"]
    trial.faults.repair()
    trial.faults.limit(8)

    def has_caught_up():
        return trial.nodes.ask(behind, "GET", trial.path, **LOCAL)["version"] >= version

    with trial.working(SMALL):
        trial.nodes.wait_well()
        wait(has_caught_up, what=f"node-{behind} catches up", pause_s=0.5)
    trial.send(behind, Job("download"))
    trial.check_traffic()


def move(trial):
    """A repository of 3 MB moves to another node at 8 Mbit/s."""
    trial.erase_other_repositories()  # they would move too, and add to the traffic
    leaving = trial.voters[2]
    for job in (Job("push", 1_500_000), Job("upload", 1_500_000)):
        trial.send(trial.voters[0], job)
    trial.faults.limit(8)
    with trial.working(SMALL):
        trial.nodes.gitquorum("node", "update", f"node-{leaving}", "--weight", "0.01")
        wait(lambda: leaving not in trial.current_voters(), 90, "the repository moves", 1)
    trial.check_traffic(moved_bytes=3_000_000)
    trial.nodes.gitquorum("node", "update", f"node-{leaving}", "--weight", "1")


def loss(trial):
    """All links lose 3 % of their packets."""
    trial.faults.lose(3)
    trial.work(MEDIUM)
    trial.check_traffic()
    trial.check_healthy_nodes_stayed_ready()


def flap(trial):
    """The links of a voter and of a node that forwards are down for 3 s of every 5."""
    flapping = (trial.voters[2], trial.outsiders[0])
    with trial.working(MEDIUM, (trial.voters[0], *flapping)):
        for _ in range(3):
            trial.faults.cut(*flapping)
            time.sleep(3)
            trial.faults.repair()
            time.sleep(2)


def short_outage(trial):
    """All links are down for 8 s. Requests wait, and succeed."""
    with trial.working(MEDIUM, HOSTS[::-1]):
        time.sleep(2)
        trial.faults.cut(*HOSTS)
        time.sleep(8)
        trial.faults.repair()
    longest_s = max(each.seconds for each in trial.traffic.requests)
    trial.expect(longest_s > 4, "no request waited")


def long_outage(trial):
    """All links stay down. Requests are refused after about 15 s, and from then on at once."""
    before = len(trial.traffic.requests)
    trial.faults.cut(*HOSTS)
    limit_at = time.monotonic() + OUTAGE_WAIT_S + SLACK_S
    with trial.working(SMALL, seconds=OUTAGE_WAIT_S + SLACK_S + 3):
        pass
    trial.refusable = trial.traffic.requests[before:]
    for each in trial.refusable:
        trial.expect(not each.ok, f"it succeeded without a majority: {each}")
        trial.expect(each.ended_at < max(limit_at, each.began_at + SLACK_S), f"too late: {each}")
        trial.expect(each.refused or each.job.kind != "push", f"it was not refused: {each}")
    longest_s = max(each.seconds for each in trial.refusable)
    trial.expect(longest_s > OUTAGE_WAIT_S - SLACK_S, "no request waited")
    trial.check_doctor()


def forget(trial):
    """A firewall forgets all connections, and drops their packets."""
    with trial.working(MEDIUM):
        time.sleep(3)
        trial.faults.forget_connections()
        forgotten_at = time.monotonic()
    # A forwarder does not repeat a request that its voter has accepted. git-lfs repeats its own.
    trial.refusable = [
        each
        for each in trial.traffic.requests
        if each.route == route(trial.outsiders[0])
        and each.job.kind in ("push", "fetch")
        and each.began_at < forgotten_at < each.ended_at
    ]


def slow_dns(trial):
    """A lookup takes 5 s. All connections are reset, and then a voter restarts."""
    restarted = trial.voters[2]
    trial.faults.silence_first_resolver()
    trial.faults.reset_connections()
    with trial.working(SMALL):
        time.sleep(3)
        trial.nodes.restart(restarted)
        for job in SMALL:
            trial.send(restarted, job)
    trial.check_doctor("slow DNS")


def no_inbound(trial):
    """A voter can connect, but cannot be connected to."""
    trial.sick = trial.voters[2]
    trial.faults.block_inbound(trial.sick, PORT)
    _work_beside_sick_node(trial)
    trial.check_doctor("one-way block")


def black_hole(trial):
    """A voter's link drops packets of more than 1,300 bytes, and tells nobody."""
    trial.sick = trial.voters[2]
    trial.faults.lose_large_packets(trial.sick, 1300)
    _work_beside_sick_node(trial)
    # The first large request reveals the fault. A forwarder never sends a push to a second voter.
    lost = f"node-{trial.sick}, which stores this repository, stopped answering"
    trial.refusable += [each for each in trial.traffic.requests if lost in each.said][:1]
    # Once every connection is stuck behind a large packet, the node looks like a frozen one.
    trial.check_doctor("black hole", "probably lost", "it is frozen, or large packets are lost")


def _work_on_thin_links(trial, mbit_per_s, jobs):
    trial.faults.limit(mbit_per_s)
    trial.work(jobs)
    trial.check_traffic()
    trial.check_healthy_nodes_stayed_ready()


def _work_beside_sick_node(trial):
    trial.work(MEDIUM)
    trial.check_healthy_nodes_stayed_ready()


CASES = {
    case.__name__.replace("_", "-"): case
    for case in (
        *(clean, thin_3, thin_8, many_refs, catch_up, move, loss, flap),
        *(short_outage, long_outage, forget, slow_dns, no_inbound, black_hole),
    )
}
