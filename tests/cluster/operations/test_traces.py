"""Nodes send spans to a receiver that parses them with ``opentelemetry-proto``.
Pushes never wait for the receiver (W4)."""

from contextlib import closing

import pytest

from node.cli.diagnose.drill.push import ZERO, Client, Fate, commit
from node.runtime.telemetry.spans import trace_id
from tests.support.cluster.harness import Cluster, Work
from tests.support.cluster.scraping import scraped
from tests.support.fakes.otlp import attributes, receiver
from tests.support.waiting import wait

pytestmark = [pytest.mark.cluster, pytest.mark.slow]

CLIENTS_TRACE = "4bf92f3577b34da6a3ce929d0e0e4736"
TRACEPARENT = f"00-{CLIENTS_TRACE}-00f067aa0ba902b7-01"


@pytest.mark.long
def test_the_trace_of_an_aborted_push_links_to_the_clients_trace(
    direct: Cluster, work: Work
) -> None:
    name = direct.create()
    work.commit()
    with receiver() as jaeger:
        tracing = {"GITQUORUM_OTLP_URL": jaeger.url, "GITQUORUM_TRACE_SHARE": "1"}
        # Node 1 must not suspect node 3, even if git is slow. Otherwise the push would be refused
        # instead of aborted.
        direct.start_with(
            {**tracing, "GITQUORUM_QUORUM": "all", "GITQUORUM_SUSPECT_AFTER_S": "15"}, 1
        )
        direct.agree(name)
        created = direct.post(
            1, "/repos", {"repo_id": f"{name}-2"}, {"traceparent": TRACEPARENT}
        ).body["transaction_id"]
        work.hook("pre-push", direct.will_be_paused(3))
        refused = work.git(
            "-c",
            f"http.extraHeader=traceparent: {TRACEPARENT}",
            "push",
            direct.url(1, name),
            "HEAD:main",
            ok=False,
        )
        assert "quorum not reached" in refused.err

        def pushes():
            return [
                span
                for span in jaeger.spans()
                if span.name == "update" and attributes(span)["gitquorum.repository"] == name
            ]

        push = wait(pushes, 30, "the push's spans arrive")[0]
    about = attributes(push)
    assert about["gitquorum.outcome"] == "aborted"
    assert about["gitquorum.repository"] == name
    assert push.status.code == 2
    spans = {span.name: span for span in jaeger.spans(trace_id(about["gitquorum.transaction"]))}
    assert {"judge", "stage", "queue", "prepare", "abort"} < spans.keys()
    assert attributes(spans["vote of node-3"])["gitquorum.vote"] == "no answer"
    for root in (push, jaeger.spans(trace_id(created))[0]):
        assert [link.trace_id.hex() for link in root.links] == [CLIENTS_TRACE]


@pytest.mark.long
def test_a_hanging_trace_receiver_does_not_block_pushes(direct: Cluster) -> None:
    """A push that waited for the receiver would exceed the client's timeout of 8 s.
    The node must drop traces instead."""
    with receiver() as jaeger:
        jaeger.answers.clear()
        direct.start_with({"GITQUORUM_OTLP_URL": jaeger.url, "GITQUORUM_TRACE_SHARE": "1"}, 1)
        with closing(Client("node-1", direct.url(1), direct.create(), 8)) as client:
            wait(lambda: jaeger.bodies, 30, "the receiver has a request, and hangs")
            for number in range(300):
                assert (
                    client.push(f"refs/heads/b{number}", ZERO, *commit(ZERO, str(number))).fate
                    is Fate.ACKNOWLEDGED
                )
        scraped(direct, 1, lambda now: now("dropped_total", what="traces") > 0)
