"""Shows how a transaction spent its time, with a chart of its phases and voters and a description
of what made it slow.

``tx show`` and the web UI pass in the response to ``GET /transactions/{id}``.
"""

from collections.abc import Iterator
from typing import NamedTuple

from node.common.answers.history import TransactionState
from node.common.answers.outcomes import TimedVote

SLOW_MS = 20.0
"""The shortest wait that is reported. A small push takes less than this in total."""
BAR_WIDTH = 30

_SLOW_PHASES = {
    "judge": "{node} took {ms} ms to check the pack and the ref protection rules.",
    "stage": "{node} took {ms} ms to store the pack, and to copy it to a quorum if it is large.",
    "queue": (
        "It waited {ms} ms for its turn at {node}: other changes came first, "
        "or {node} had to claim the repository."
    ),
    "decide": "{node} took {ms} ms to sign the decision: its CPU is busy.",
    "abort": "The abort took {ms} ms.",
}

Row = tuple[str, str, str, str]


class Step(NamedTuple):
    """One phase of a transaction, starting at ``at_ms``.
    If ``vote`` is set, the step covers one voter in the prepare phase."""

    name: str
    at_ms: float
    ms: float
    vote: str = ""
    remark: str = ""


def steps(body: TransactionState) -> Iterator[Step]:
    at_ms = 0.0
    for phase, ms in body["phases_ms"].items():
        yield Step(phase, at_ms, ms)
        if phase == "prepare":
            yield from _voters(body, at_ms)
        at_ms += ms


def _voters(body: TransactionState, at_ms: float) -> Iterator[Step]:
    own, peers = _own_and_peers(body)
    for vote in (*own, *peers):
        yield Step(vote["node_id"], at_ms, _after_ms(vote), vote["vote"], _remark(vote, body))
        if vote in own and _wrote_first(body):
            at_ms += _after_ms(vote)


def _wrote_first(body: TransactionState) -> bool:
    """Whether the coordinator wrote the change before it asked its peers (C15).
    The two times then add up in ``prepare``."""
    own, peers = _own_and_peers(body)
    in_time = [vote for vote in peers if not vote["after_decision"]]
    if not (own and in_time):
        return False
    shorter_ms, longer_ms = sorted((_after_ms(own[0]), _after_ms(in_time[-1])))
    return body["phases_ms"].get("prepare", 0.0) > longer_ms + shorter_ms / 2


def picture(body: TransactionState) -> Iterator[Row]:
    """Yields the steps as rows for a terminal: name, time, bar and remark."""
    total_ms = sum(body["phases_ms"].values())
    for step in steps(body):
        name = f"  {step.name}" if step.vote else step.name
        yield name, f"{step.ms:.1f} ms", _bar(step.at_ms, step.ms, total_ms), step.remark
    yield "total", f"{total_ms:.1f} ms", "", ""


def _own_and_peers(body: TransactionState) -> tuple[list[TimedVote], list[TimedVote]]:
    """Splits the timed votes into the coordinator's votes and the peers' votes.
    Each list is in order of arrival."""
    timed = sorted(
        (vote for vote in body.get("votes", ()) if vote.get("after_ms") is not None), key=_after_ms
    )
    coordinator = _coordinator(body)
    own = [vote for vote in timed if vote["node_id"] == coordinator]
    peers = [vote for vote in timed if vote["node_id"] != coordinator]
    return own, peers


def _after_ms(vote: TimedVote) -> float:
    return vote["after_ms"] or 0.0


def _coordinator(body: TransactionState) -> str:
    """Returns the node that timed the votes. That node's own vote has no transit time. After a
    delegation, the round's owner times the votes, instead of the node that received the push
    (C9)."""
    local = [
        v["node_id"]
        for v in body.get("votes", ())
        if v.get("after_ms") is not None and v["after_ms"] == v["held_ms"]
    ]
    return local[0] if len(local) == 1 else body["node_id"]


def _bar(at_ms: float, ms: float, total_ms: float) -> str:
    scale = BAR_WIDTH / total_ms if total_ms else 0.0
    indent = min(round(at_ms * scale), BAR_WIDTH - 1)
    end = min(round((at_ms + ms) * scale), BAR_WIDTH)
    width = max(1, end - indent)
    return " " * indent + "█" * width


def _remark(vote: TimedVote, body: TransactionState) -> str:
    parts = ", ".join(f"{name} {ms:.1f} ms" for name, ms in _parts(vote, body).items())
    return "; ".join(filter(None, (parts, _late(vote, body) if vote["after_decision"] else "")))


def _late(vote: TimedVote, body: TransactionState) -> str:
    """Describes a vote that arrived after the decision.
    The response to the client waits briefly for such late votes."""
    if body["outcome"] != "committed":
        return "too late"
    return "delayed only the answer" if vote in _waited_for(body) else "decided without it"


def _waited_for(body: TransactionState) -> list[TimedVote]:
    """Returns the peer that delayed the client most, either by completing the quorum or by voting
    after the decision."""
    _, peers = _own_and_peers(body)
    in_time = [vote for vote in peers if not vote["after_decision"]]
    if in_time and _after_ms(in_time[-1]) >= body["phases_ms"].get("answer", 0.0):
        return in_time[-1:]
    return peers[-1:]


def _parts(vote: TimedVote, body: TransactionState) -> dict[str, float]:
    """Breaks down a voter's time. The result is empty if the voter reported no details."""
    if vote["held_ms"] is None:
        return {}
    disk_ms = vote["disk_ms"] or 0.0
    transit = {}
    if vote["node_id"] != _coordinator(body):
        transit["transit"] = max(0.0, _after_ms(vote) - vote["held_ms"])
    return {**transit, "disk": disk_ms, "work": max(0.0, vote["held_ms"] - disk_ms)}


def causes(body: TransactionState) -> list[str]:
    """Returns one sentence for each voter that refused, and then one for each long wait, starting
    with the longest."""
    waits = [*_slow_phases(body), *_slow_voters(body)]
    refusals = []
    for vote in body.get("votes", ()):
        if vote["vote"] == "refused":
            reason = vote["reason"] or "another node has claimed the repository"
            refusals.append(f"{vote['node_id']} refused it: {reason}.")
    long_waits = [sentence for ms, sentence in sorted(waits, reverse=True) if ms >= SLOW_MS]
    return refusals + long_waits


def _slow_phases(body: TransactionState) -> Iterator[tuple[float, str]]:
    for phase, ms in body["phases_ms"].items():
        if phase in _SLOW_PHASES:
            yield ms, _SLOW_PHASES[phase].format(node=body["node_id"], ms=f"{ms:.0f}")


def _slow_voters(body: TransactionState) -> Iterator[tuple[float, str]]:
    """Yields the delays caused by voters.
    The client waits for the coordinator's own write, and for the peers."""
    own, peers = _own_and_peers(body)
    left_ms = sum(body["phases_ms"].get(phase, 0.0) for phase in ("prepare", "decide", "answer"))
    for vote in (*own, *_waited_for(body)):
        # A vote may arrive after the client has received its response.
        ms = min(_after_ms(vote), left_ms)
        yield ms, f"It waited {ms:.0f} ms for {vote['node_id']}{_cause(vote, body)}."
        if vote in own and _wrote_first(body):
            left_ms -= ms
    silent = [
        vote["node_id"]
        for vote in body.get("votes", ())
        if vote["vote"] == "no answer" and not vote["reason"]
    ]
    if silent and own:
        yield left_ms, f"It waited {left_ms:.0f} ms for {' and '.join(silent)}, and got no answer."
    late = [vote["node_id"] for vote in peers if vote["after_decision"] and vote["vote"] != "yes"]
    ms = body["phases_ms"].get("answer", 0.0)
    if late and not silent and ms:
        yield ms, f"The answer waited {ms:.0f} ms for a yes from {' and '.join(late)}."


def _cause(vote: TimedVote, body: TransactionState) -> str:
    parts = _parts(vote, body)
    node = vote["node_id"]
    if not parts:
        return ", which reported no timing details"
    name, ms = max(parts.items(), key=lambda part: part[1])
    if name == "disk":
        return f": its disk took {ms:.0f} ms"
    if name == "transit":
        return (
            f": the round trip to {node} took {ms:.0f} ms (network, broker, "
            "or a node too busy to read its messages)"
        )
    return (
        f": its own work took {ms:.0f} ms (it was catching up, fetching objects, "
        "or short of CPU time)"
    )
