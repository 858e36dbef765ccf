"""Describes the delivery status of webhooks, from the records and from what the nodes report."""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from datetime import datetime
from itertools import islice

from node.protocol.messages import HookCursorPage
from node.protocol.model.ids import RepoId
from node.records.access.hooks import hook_rights
from node.records.access.hooks.hooks import Hook, short_name
from node.records.access.rules import Ruling
from node.records.access.state import AccessState
from node.service.delivery.backlog import id_of
from node.service.delivery.backlogs import COUNTED_MAX
from node.service.delivery.sender import Sender


@dataclass(frozen=True, slots=True)
class HookState:
    """A hook's delivery status, as seen by one node."""

    name: str
    hook: Hook
    waiting: int = 0
    """The number of repositories with an undelivered event."""
    waited_s: float = 0.0
    problem: str = ""
    stopped: bool = False
    """Whether the hook omits some of its repositories, because its creator or their owner has lost
    access."""
    transferred: Sequence[str] = ()


class HookStates(list[HookState]):
    """One page of a listing."""

    next: str | None = None
    """The cursor of the next page."""


class HookReports:
    """The nodes' reports on some hooks."""

    def __init__(self, sender: Sender, reports: Iterable[HookCursorPage]) -> None:
        self._sender = sender
        self._waiting = defaultdict[str, dict[RepoId, float]](dict)
        self._troubles: dict[str, str] = {}
        for report in reports:
            self._troubles = dict(report.troubles) | self._troubles
            for hook_id, repository, waited_s in report.waiting or ():
                self._waiting[hook_id][repository] = max(
                    waited_s, self._waiting[hook_id].get(repository, 0.0)
                )

    def state(self, access: AccessState, name: str, hook: Hook, now: datetime) -> HookState:
        """Returns a hook's state, counting only the repositories that ``hook`` lists and may
        read."""
        sender = self._sender
        hook_id = id_of(name, hook)
        short = short_name(name)
        counted = islice(self._waiting[hook_id].items(), COUNTED_MAX)
        backlog = sender.backlogs.get(hook_id)
        waited = [
            waited_s
            for repository, waited_s in counted
            if sender.delivery.ruling(hook, repository) is Ruling.ALLOWED
        ]
        problems = [sender.delivery.obstacle(hook), sender.paused(hook_id)]
        if waited:
            problems += [self._troubles.get(hook_id, ""), backlog.peer_trouble if backlog else ""]
        stopped = hook_rights.stopped(access, hook, now)
        for pattern, account in stopped.items():
            is_owner = pattern == f"{account}/*" and hook.owned is not False
            advice = "" if is_owner else f": to resume, run gitquorum hook adopt {short}"
            problems.append(f"{account} may no longer read {pattern}{advice}")
        return HookState(
            short,
            hook,
            len(waited),
            max(waited, default=0.0),
            next(filter(None, problems), ""),
            bool(stopped),
            hook_rights.transferred(access, hook),
        )
