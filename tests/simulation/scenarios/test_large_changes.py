"""A change gets an outcome even if its prepare phase exceeds the usual deadline, whatever other
clients do (C1, C7)."""

import re
from functools import partial

import pytest

from node.protocol.messages import Prepare, Promise
from node.protocol.model.ids import NodeId
from node.protocol.timing import Timing
from tests.simulation.scenarios.envelope import Envelope
from tests.simulation.scenarios.script import Script, ScriptedConditions
from tests.simulation.scenarios.simulator import Simulator

LARGE = "branches node-1 large 40"
"""This push has eight times more refs than the normal deadline allows for.
It corresponds to 20,000 refs in production."""
READS = "; ".join(["run 0.5; read node-2; run 0.5; read node-3"] * 20)


class Slow(ScriptedConditions):
    """A message that carries the large change takes 3 s."""

    kinds: tuple[type, ...] = (Prepare,)

    def deliveries(
        self, sim: Simulator, sender: NodeId, to: NodeId, envelope: Envelope
    ) -> list[float]:
        (message,) = envelope.messages
        carrier = None
        if isinstance(message, Promise):
            carrier = message.accepted
        elif isinstance(message, Prepare):
            carrier = message
        if (
            isinstance(message, self.kinds)
            and carrier
            and carrier.change
            and carrier.change.update_count > 5
        ):
            return [3.0]
        return super().deliveries(sim, sender, to, envelope)


@pytest.fixture(autouse=True)
def slow(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tests.simulation.scenarios.script.ScriptedConditions", Slow)
    monkeypatch.setattr(
        "tests.simulation.scenarios.simulator.Timing", partial(Timing, updates_in_time=5)
    )


def played(commands: str) -> str:
    script = Script()
    for command in f"cluster 3; {commands}".split(";"):
        script.do(command)
    return "\n".join(script.transcript)


@pytest.mark.parametrize(
    "meanwhile",
    [
        "run 0.1; read node-2",
        READS,
        "push node-1 small x - a",
        "run 3.005; push node-2 small x - a",
    ],
    ids=["a read", "many reads", "a push in the same moment", "a push through another node"],
)
def test_a_large_change_commits_within_its_extended_deadline(meanwhile: str) -> None:
    transcript = played(f"{LARGE}; {meanwhile}; run 20")
    assert re.search(r"ANSWER large\S* committed", transcript)


def test_constant_reads_do_not_abort_a_large_change_if_promises_are_also_slow(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(Slow, "kinds", (Prepare, Promise))
    transcript = played(f"{LARGE}; {READS}")
    assert re.search(r"ANSWER large committed at version 2 on 3/3\n", transcript), (
        "the first attempt commits"
    )


def test_other_nodes_finish_a_large_change_when_its_coordinator_dies(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(Slow, "kinds", (Prepare, Promise))
    assert "decided large" in played(f"{LARGE}; run 3.025; crash node-1; run 30")


def test_a_node_accepts_pushes_again_after_its_large_change_is_decided() -> None:
    assert "ANSWER small committed" in played(
        f"{LARGE}; run 0.1; read node-2; run 12; push node-1 small x - a; run 1"
    )
