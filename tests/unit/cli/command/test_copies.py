"""What ``status`` and ``doctor`` say about the number of copies."""

import pytest

from node.service.checks.copies import copies_of
from node.service.checks.nodes import zones_known

ADD = "gitquorum node add NAME --url URL"
WATCH = "gitquorum node list --watch"
FAR = {"region": "eu", "repositories": 0}


def listed(*nodes, **fields):
    usual = {
        "url": "https://git.example.org",
        "region": "us",
        "state": "active",
        "repositories": 5,
        "incoming": 0,
    }
    members = [usual | {"outgoing": 0} | each for each in nodes]
    return {
        "replicas": 3,
        "read_replicas": 1,
        "home": "us",
        "under_replicated": 0,
        "settled": True,
        "nodes": members,
    } | fields


@pytest.mark.parametrize(
    ("survey", "said", "fix"),
    [
        (listed({}), "only 1 copy", f"add 2 nodes: {ADD}"),
        (listed({}, {}, replicas="all"), "2 copies, and needs both", f"add a node: {ADD}"),
        (listed({}, {"state": "joining"}, settled=False), "only 1 copy", f"add a node: {ADD}"),
        (listed({}, {}, {"state": "joining"}), "2 copies, and needs both", WATCH),
        (listed({}, {}, {"state": "gone"}), "2 copies, and needs both", ADD),
        (
            listed({}, {"incoming": 4}, settled=False, under_replicated=4),
            "fewer than 2 copies",
            ADD,
        ),
        (
            listed({}, {}, {"incoming": 4}, settled=False, under_replicated=4),
            "fewer than 3 copies",
            WATCH,
        ),
        (listed({}, {}, {}, settled=False), "fewer than 3 copies", WATCH),
        (listed({}, {}, {}, replicas=1), "only 1 copy", "failure: gitquorum node replicas 3"),
        (listed({}, {}, replicas=2), "2 copies", f"{ADD} && gitquorum node replicas 3"),
        (listed({}, FAR, FAR), "read replicas get a push later", f"add 2 nodes: {ADD} --region us"),
        (
            listed({}, {}, {}, {"region": "eu"}),
            "in the region eu, a push has only 1 copy",
            "--region eu",
        ),
        (
            listed({"url": "https://git-0.git-nodes.dev.svc:3001"}),
            "only 1 copy",
            "gitquorum init --helm dev/git --nodes 3",
        ),
    ],
)
def test_too_few_copies_are_reported_with_the_command_that_adds_more(survey, said, fix):
    copies = copies_of(survey)
    assert said in copies.detail
    assert copies.fix.endswith(fix)


@pytest.mark.parametrize(
    "survey",
    [
        listed({}, {}, {}),
        listed({}, {}, {}, under_replicated=5),
        listed({}, {}, {}, FAR | {"incoming": 5}, settled=False),
        listed({"outgoing": 2}, {}, {}, {"incoming": 2}, settled=False),
    ],
    ids=["three nodes", "one is down", "a read replica is filled", "a fourth node takes its share"],
)
def test_three_voters_need_no_warning(survey):
    assert copies_of(survey) is None


def test_a_local_cluster_grows_with_up():
    assert str(copies_of(listed({}), local=True)).endswith("gitquorum up --nodes 3")


def test_doctor_shows_how_to_set_the_zones_of_pods_that_outnumber_the_copies():
    pods = [
        {"node_id": f"git-{n}", "url": f"https://git-{n}.git-nodes.dev.svc:3001", "zone": "a" * n}
        for n in range(4)
    ]
    (check,) = zones_known(listed(*pods))
    (step,) = check.elsewhere
    assert step.command.startswith(
        'kubectl -n dev exec git-0 -- gitquorum node update git-0 --zone "$(kubectl get node '
    )
    assert zones_known(listed(*pods[:3])) == zones_known(listed(*pods, replicas="all")) == []
    assert zones_known(listed(*[{"node_id": "git1", "zone": ""}] * 4)) == []
