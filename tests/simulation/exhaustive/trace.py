"""Prints a path through a space line by line: each event, its node, and the node's output."""

from collections.abc import Iterator, Sequence

from node.protocol.consensus.acceptor import Op
from node.protocol.messages import AcceptorPage, AcceptorRecords, Enrol, Enrolment
from tests.simulation.exhaustive import actions
from tests.simulation.exhaustive.settling import Settling
from tests.simulation.exhaustive.space import Move, Next, Space
from tests.simulation.scenarios.descriptions import describe, describe_op, describe_record


def format_trace(space: Space, path: Sequence[int]) -> Iterator[str]:
    """Yields a line for every step of ``path``, followed by the broken invariant."""
    state = space.first()
    for number, turn in enumerate(path, 1):
        after, broken, move = in_order(space, state)[turn]
        yield f"{number:3}  {_line(space, state, move)}"
        if broken:
            yield f"     BROKEN: {broken}"
            return
        state = after
    yield from _ending(space, state)


def in_order(space: Space, state: bytes) -> list[Next]:
    """Returns a state's events sorted by description, so that their order is the same in every
    search."""
    return sorted(space.successors(state), key=lambda way: _line(space, state, way[2]))


def _ending(space: Space, state: bytes) -> Iterator[str]:
    *row, net, aux = space.unpacked(state)
    parts = space.parts
    for number in row:
        local = space.parts.locals[number]
        yield (
            f"     {local.me} {'up' if local.up else 'down'}: {describe_record(local.record)}; "
            f"{local.coordinator!r}"
        )
    flying = [parts.packets[packet] for packet in space.nets[net]]
    yield from sorted(
        f"     on its way: {one.sender} → {one.to}: {_tagged(one.message)}" for one in flying
    )
    broken = space.invariant(row, aux)
    if not broken and space.at_rest(row):
        broken = Settling(space).problem(row, aux)
    if broken:
        yield f"     BROKEN: {broken}"


def _line(space: Space, state: bytes, move: Move) -> str:
    n, what, result, lost, doubled = move
    row = space.unpacked(state)
    local = space.parts.locals[row[n]]
    action = space.parts.packets[what] if isinstance(what, int) else what
    left = [
        (
            f"→ {space.parts.packets[p].to}: "
            f"{_tagged(space.parts.packets[p].message)}{' (LOST)' if at == lost else ''}"
        )
        for at, p in enumerate(result.packets)
    ]
    left += [_fact(fact) for fact in result.facts]
    op = local.writes[0].op if local.writes else None
    return (
        f"{local.me} {_describe(action, op)}{' (a copy stays on its way)' if doubled else ''}"
        + "".join(
            f"\n       {line}"
            for line in (*left, *([f"CRASHED {result.cut}"] if result.cut else []))
        )
    )


def _describe(action: actions.Action, op: Op | None) -> str:
    match action:
        case actions.Packet(sender, _, message):
            return f"from {sender}: {_tagged(message)}"
        case actions.Submit(txn):
            return f"client asks for {txn}"
        case actions.WriteDone(refused):
            what = describe_op(op) if op else "?"
            return f"disk full: {what} refused" if refused else f"hears: {what} is durable"
        case actions.Timer(name, request):
            return f"timer: {name}" + (f" (request {request})" if request else "")
        case actions.Learn(entries, _, gossip):
            return f"learns up to version {entries[-1].change.position.version}" + (
                " (gossip)" if gossip else ""
            )
        case actions.Skip(_, position):
            return f"takes a snapshot of version {position.version}"
        case actions.Crash(durable):
            return f"CRASHED, {durable} writes under way were durable"
        case actions.Start():
            return "STARTED"
        case actions.Wipe():
            return "WIPED: its disk is empty"
        case actions.Restored():
            return "takes over what its sources hold"
        case actions.Page(sender):
            return f"gets the record of {sender}"
        case actions.Confirm(nodes, base):
            return f"hears that {', '.join(nodes)} stand at version {base.version}"
        case actions.Leave():
            return "drops its copy"
        case actions.Staged(problem):
            return f"staging ended: {problem or 'objects are here'}"


def _tagged(message: actions.TaggedMessage) -> str:
    if isinstance(message, Enrol | AcceptorRecords | Enrolment | AcceptorPage):
        return str(message)
    return describe(message)


def _fact(fact: actions.Fact) -> str:
    match fact:
        case actions.Committed(position):
            return f"journal holds version {position.version} ({position.digest[:8]})"
        case actions.Decided(position):
            return f"DECIDED version {position.version} ({position.digest[:8]})"
        case actions.Aborted(position):
            return f"certainly aborted: {position.version} ({position.digest[:8]})"
        case actions.Outstanding(txn):
            return f"delegates {txn}"
        case actions.LookedUp():
            return "is asked about the delegated pushes"
        case actions.RoundsEnded(version):
            return (
                "ANSWER aborted, for delegated pushes that are not in history up to "
                f"version {version}"
            )
        case actions.Answered(txn, kind, position):
            return f"ANSWER {txn} {kind.value}" + (
                f" at version {position.version}" if position else ""
            )
