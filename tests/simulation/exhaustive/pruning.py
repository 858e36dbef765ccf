"""Removes a message as soon as it can no longer have an effect in any future state.

Every undelivered message doubles the number of states. These messages are removed:
* replies for a ballot that the coordinator has finished counting. Ballots only increase, so an old
  one is never counted again;
* claims, prepares and aborts to which the voter can only send a refusal or repeat an earlier
  answer, if the coordinator has permanently abandoned that ballot;
* commits that the voter has already stored together with their certificate, or that belong to an
  earlier voter set;
* answers to a delegation that has ended. The next attempt has a different ID;
* all messages to or for a node that is permanently down.

Each removal is verified by delivering the message to a copy of the node. The delivery must change
nothing and cause no relevant answer. Otherwise the message is kept, and the search reports it.
"""

from node.protocol.consensus.coordinator_states import State
from node.protocol.events import Returned
from node.protocol.messages import (
    Abort,
    Claim,
    Commit,
    Prepare,
    Promise,
    Refused,
    TransportReply,
    TransportRequest,
    Vote,
)
from tests.simulation.exhaustive.local import Local
from tests.simulation.exhaustive.parts import Parts


class Pruner:
    """Decides which messages are obsolete, and remembers the results."""

    def __init__(self, parts: Parts, *, restarts: bool, prompt: bool) -> None:
        """With ``prompt``, a claim for an already promised ballot is answered at once, unless
        another write is running."""
        self._prompt = prompt
        self._parts = parts
        self._restarts = restarts
        self.surprises = 0
        """How often a supposedly obsolete message had an effect and was kept.
        This is zero unless a bug is planted."""
        self.known: dict[tuple[int, int, int], bool] = {}

    def tried(self, key: tuple[int, int, int]) -> bool:
        """Whether a message is obsolete.
        ``key`` identifies the message, the receiver's state and the sender's state."""
        verdict = self.known[key] = self._try(*key)
        return verdict

    def _try(self, packet: int, to: int, sender: int) -> bool:
        parts = self._parts
        message = parts.packets[packet].message
        receiver = parts.locals[to]
        if not receiver.up:
            return not self._restarts
        if receiver.rejoining or not isinstance(
            message, TransportRequest | TransportReply | Returned
        ):
            return False
        request = isinstance(message, Claim | Prepare | Abort)
        if isinstance(message, Claim | Prepare | Abort):
            # This write includes a commit.
            writes = isinstance(message, Claim) and (not self._prompt or bool(receiver.writes))
            dead = _answered_in_vain(message, receiver, parts.locals[sender], writes=writes)
        else:
            dead = _over(message, receiver)
        if dead:
            results = parts.deliver(to, packet)
            if not results:
                return False  # the receiver already has this message queued; see Parts.deliver
            result = results[0]
            if result.node != to or result.facts or (result.packets and not request):
                self.surprises += 1
                return False
        return dead


def _answered_in_vain(
    message: Claim | Prepare | Abort, receiver: Local, sender: Local, *, writes: bool
) -> bool:
    assert receiver.voter is not None
    record = receiver.voter.record
    least = record.promised if isinstance(message, Claim) else record.accepted_ballot
    moved = message.ballot.set_number < receiver.register.voters.number
    if not moved and message.ballot >= record.promised and (writes or message.ballot != least):
        return False
    left = sender.coordinator is None or sender.coordinator._ballot != message.ballot
    return left and sender.record.promised >= message.ballot


def _over(message: object, receiver: Local) -> bool:
    if isinstance(message, Commit):
        if message.certificate.ballot.set_number < receiver.register.voters.number:
            return True
        version = message.position.version
        return (
            version <= len(receiver.history)
            and receiver.history[version - 1].certificate is not None
        )
    coordinator = receiver.coordinator
    assert coordinator is not None
    if isinstance(message, Returned):
        return all(each.pending.txn != message.txn for each in coordinator._delegations._delegated)
    if isinstance(message, Promise | Refused) and message.ballot > receiver.record.promised:
        # The claim is not on this node's disk, so the node may repeat it after a crash (C2).
        return False
    if isinstance(message, Promise):
        # A late promise, in C13.
        settles = message.accepted is not None and coordinator.state in (
            State.LEARNING,
            State.OWNING,
        )
        return message.ballot != coordinator._ballot or not (
            coordinator.state is State.CLAIMING or settles
        )
    if isinstance(message, Vote):
        return coordinator._proposal is None or coordinator._proposal.ballot != message.ballot
    if isinstance(message, Refused):
        return message.ballot != coordinator._ballot or coordinator.state in (
            State.IDLE,
            State.WAITING,
        )
    return False
