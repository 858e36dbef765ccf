"""The events of a conversation lead from the opening to the pull request's present state."""

from node.protocol.model.ids import ZERO_OID
from node.protocol.model.names import RepositoryName
from node.records.pulls.people import present
from node.service.read.reads import Consistency
from tests.stateful.pulls.model import Token
from tests.stateful.pulls.oracle import require
from tests.support.github import WEB


async def check_events(s):
    request = s.request
    if request is None:
        return
    service = s.team.site.service
    register = await service.reads.read(RepositoryName.parse(WEB), Consistency.LINEARIZABLE)
    pull = (await service.pulls.reader.get(register, request.number)).pull
    events, lacks_earlier, lacks_later = await service.pulls.events.of(register, pull)
    require(not lacks_earlier and not lacks_later, "all events are known")

    states = [each.kind for each in events if each.kind in ("closed", "reopened")]
    expected = ["closed", "reopened"] * (len(states) // 2)
    expected += ["closed"] if request.state == "closed" else []
    require(states == expected, f"#{request.number} is {request.state} after {states}")
    bases = [each.new for each in events if each.kind == "base-changed"]
    has_given_way = any(each.kind == "base-deleted" for each in events)
    require(
        has_given_way or (len(bases) == request.base_changes and bases[-1:] in ([], [s.base])),
        f"the base has changed {request.base_changes} times, to {s.base}, and not to {bases}",
    )
    if request.state != "open":
        return

    moves = s.model.moves[request.head][request.opened_after :]
    shown = [each for each in events if each.kind in ("pushed", "head-deleted", "head-created")]
    tips = [(move.old or ZERO_OID, move.new or ZERO_OID) for move in moves]
    require([(each.old, each.new) for each in shown] == tips, "each move of the branch is an event")
    for event, move in zip(shown, moves, strict=True):
        logins = [present(service.access.state, each) for each in event.logins]
        is_named = isinstance(move.client, Token) or logins == [move.client.login]
        require(is_named, f"{move.client.login} has moved the branch, and not {logins}")
