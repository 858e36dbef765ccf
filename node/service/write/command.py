"""A push as its sender asked for it, and the first check of its refs."""

from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from typing import Protocol

from node.protocol.model.change import UPDATES_PER_REQUEST_MAX, RefUpdate
from node.protocol.model.ids import ZERO_OID, Oid, RefName, TxnId
from node.protocol.model.names import (
    NODE_PREFIXES,
    NameRefused,
    RepositoryName,
    check_deletable_ref,
    check_writable_ref,
)
from node.protocol.model.proposal_refs import PROPOSAL_PREFIXES
from node.protocol.model.reasons import Reason
from node.protocol.model.register import Register
from node.service.write.client_wait import ClientWait

PUSH_KEY_PREFIX = "push "
"""The prefix of the idempotency key of a push from git. Clients' keys never contain a space."""

Refusals = dict[RefName, str]
"""Maps each refused ref to the reason."""


@dataclass(frozen=True, slots=True)
class Command:
    """A request to move one ref from ``old`` to ``new``."""

    ref: str
    """The ref name as the client sent it, not checked yet.
    Bytes that are not UTF-8 are represented as surrogates."""
    old: Oid
    new: Oid

    @property
    def deletes(self) -> bool:
        return self.new == ZERO_OID


@dataclass(frozen=True, slots=True)
class Arrival:
    """A push as it arrived over HTTP."""

    name: RepositoryName
    commands: Sequence[Command]
    client: str
    """See ``repeats.digest_of_client``."""
    key: str
    """See ``repeats.key_of``."""
    from_git: bool
    """Whether the client reads the refs before each push, and may send a request again without
    telling its user."""
    actor: str = ""
    """The credential's name in history."""
    has_effect_in: Callable[[Register], Awaitable[bool]] | None = None
    """For a push to a proposal, whose ref is not stored, it tells whether a register has all that
    the push asks for."""


class CopySearch(Protocol):
    """A search of history for the earlier copies of a push, which continues while the push waits
    (D6)."""

    @property
    def key(self) -> str:
        """The push's idempotency key."""

    async def searched_to(self) -> int | None:
        """Returns the value for ``Submitted.searched_to``, or ``None`` if this copy must not be
        written. Raises ``NodeError``."""

    def outdate(self) -> None:
        """Reports that the coordinator has rejected the last value."""


@dataclass(frozen=True, slots=True)
class PushRequest:
    """A push's commands, its pack, and how the sender wants them handled."""

    name: RepositoryName
    commands: Sequence[Command]
    pack: AsyncIterator[bytes]
    """It might not be read to its end, and is ``EMPTY_PACK`` if the client sends none."""
    atomic: bool = False
    shallow: Sequence[Oid] = ()
    """The commits at which the client's history is cut off."""
    options: Sequence[bytes] = ()
    """The values of ``git push -o``."""
    progress: Callable[[str], None] = lambda line: None
    say: Callable[[str], None] = lambda text: None
    """Receives warnings and the output of ``Config.pre_receive``, whereas ``progress`` receives
    periodic status lines."""
    wait: ClientWait = field(default_factory=ClientWait)
    key: str | None = None
    """The idempotency key."""
    note: str = ""
    """See ``Request.note``."""
    searched_to: int | None = None
    """See ``Submitted.searched_to``."""
    search: CopySearch | None = None
    """Supplies ``searched_to`` for a push with an ``arrival``."""
    arrival: Arrival | None = None
    """Set if the push came over HTTP, so that it may be the repeat of an earlier one (D1)."""
    stores: Oid | None = None
    """In a push without commands, an object of the pack that is kept as if a ref to it had just
    been deleted (K3)."""
    txn: TxnId | None = None
    """An ID chosen by a forwarding node, which reports it to the client if this node stops
    answering."""
    is_new: bool = False
    """Whether the same client request has created the repository, so that this node's copy is
    recent enough for a linearizable read."""
    source_bytes: int = 0
    """See ``ObjectStore.receive``. It also lifts the limits for a restore (``restores.py``)."""


def is_for_proposal(commands: Sequence[Command]) -> bool:
    """A push of several refs is an ordinary one. So the mirror of another server's repository
    still brings its branches, although its pull requests' refs are refused."""
    return len(commands) == 1 and commands[0].ref.startswith(PROPOSAL_PREFIXES)


def select(
    commands: Sequence[Command], *, client: bool = True
) -> tuple[Sequence[RefUpdate], Refusals]:
    """Returns the commands that are valid, and why the others are refused."""
    times = Counter(command.ref for command in commands)
    updates: list[RefUpdate] = []
    refusals: Refusals = {}
    for command in commands:
        ref = RefName(command.ref)
        if times[ref] > 1:
            refusals[ref] = "multiple updates for one ref are not allowed"
        elif len(updates) >= UPDATES_PER_REQUEST_MAX:
            refusals[ref] = f"more than {UPDATES_PER_REQUEST_MAX} refs in one push, push it again"
        else:
            try:
                if client and ref.startswith(NODE_PREFIXES):
                    check = check_deletable_ref if command.deletes else check_writable_ref
                    check(ref)
                update = RefUpdate(ref, command.old, command.new)
            except NameRefused as error:
                refusals[ref] = str(error)
                continue
            if command.deletes and command.old == ZERO_OID:
                refusals[ref] = Reason.REF_MOVED.sentence(
                    note=" (stale: it did not exist when the push began)"
                )
            else:
                updates.append(update)
    return updates, refusals
