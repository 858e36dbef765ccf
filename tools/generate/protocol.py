"""Fills the generated parts of ``node/protocol/STATES.md``: diagrams from the machines' tables,
numbers from ``quorum.py``.

``make generate-protocol`` rewrites them, and ``tests/tidy/test_protocol_docs.py`` checks
them. The text between each pair of markers is generated.
"""

import re
from collections.abc import Mapping
from enum import Enum
from pathlib import Path
from types import ModuleType

from node.cluster.membership import states as membership
from node.protocol.consensus import coordinator_states, session
from node.protocol.model.quorum import blocking, majority
from node.protocol.recovery import rejoin_states
from tools.generate.pages import ROOT, filled, write_or_check

DOCUMENT = ROOT / "node/protocol/STATES.md"


def diagram[S: Enum, T: Enum](table: Mapping[S, Mapping[T, S]], first: S, last: S) -> str:
    """A mermaid state diagram; triggers between the same two states share an arrow."""
    lines = ["```mermaid", "stateDiagram-v2", f"    [*] --> {first.name}"]
    for state, row in table.items():
        arrows: dict[str, list[str]] = {}
        for trigger, after in row.items():
            arrows.setdefault(after.name, []).append(str(trigger.value))
        lines += (
            f"    {state.name} --> {after}: {' / '.join(triggers)}"
            for after, triggers in arrows.items()
        )
    return "\n".join([*lines, f"    {last.name} --> [*]", "```"])


def members(kind: type[Enum], source: str) -> str:
    """The states with the docstring each has in the source."""
    text = source[source.index(f"class {kind.__name__}(Enum)") :]
    lines = ["| State | Meaning |", "|---|---|"]
    for member in kind:
        found = re.search(rf'{member.name} = .*\n    """((?:.|\n)*?)"""', text)
        meaning = re.sub(r"\s+", " ", found.group(1)) if found else ""
        lines.append(f"| `{member.name}` | {meaning} |")
    return "\n".join(lines)


def source_of(module: ModuleType) -> str:
    return Path(str(module.__file__)).read_text()


def quorums() -> str:
    """Returns the table of quorum sizes for 1 to 7 voters."""
    lines = ["| Voters | Majority | Blocking set | Failures tolerated |", "|---|---|---|---|"]
    lines += (
        f"| {voters} | {majority(voters)} | {blocking(voters)} | {voters - majority(voters)} |"
        for voters in range(1, 8)
    )
    return "\n".join(lines)


def membership_behavior() -> str:
    """Returns the table of what a node does in each state of its membership."""
    lines = [
        "| State | `standing` in `/health` | Serves repositories | A loss leads to `FLAGGING` |",
        "|---|---|---|---|",
    ]
    for state in membership.State:
        behavior = membership.BEHAVIOR[state]
        serves = "yes" if behavior.serves else "no"
        flags_loss = "yes" if behavior.flags_loss else "no"
        lines.append(f"| `{state.name}` | `{behavior.standing}` | {serves} | {flags_loss} |")
    return "\n".join(lines)


def parts() -> dict[str, str]:
    """Every generated part by the name in its markers."""
    return {
        "quorums": quorums(),
        "coordinator": diagram(
            coordinator_states.TRANSITIONS,
            coordinator_states.State.IDLE,
            coordinator_states.State.SET_ASIDE,
        ),
        "coordinator-states": members(coordinator_states.State, source_of(coordinator_states)),
        "voter": diagram(session.TRANSITIONS, session.Phase.ARRIVED, session.Phase.ANSWERED),
        "voter-phases": members(session.Phase, source_of(session)),
        "membership-states": members(membership.State, source_of(membership)),
        "membership-behavior": membership_behavior(),
        "rejoin": diagram(
            rejoin_states.TRANSITIONS,
            rejoin_states.RejoinStep.WAITING,
            rejoin_states.RejoinStep.DONE,
        ),
        "rejoin-steps": members(rejoin_states.RejoinStep, source_of(rejoin_states)),
    }


def rendered() -> str:
    return filled(DOCUMENT, {name: f"{part}\n" for name, part in parts().items()})


if __name__ == "__main__":
    raise SystemExit(write_or_check(DOCUMENT, rendered()))
