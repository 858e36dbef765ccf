"""The states of a node's membership, and what the node does in each (R4).

The state is not stored, because the journal changes without telling ``Membership``. Instead,
``Membership.state`` returns the first state that applies, in the order of this enumeration.
``node/protocol/STATES.md`` shows the table.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from enum import Enum
from typing import Literal

Standing = Literal["member", "new", "starting", "rejoining", "stopped"]


class State(Enum):
    STOPPED = "stopped"
    """Another process may have this node's identity. Only a restart ends this state."""
    JOURNAL_GONE = "journal gone"
    """The journal's files have disappeared. The process starts over with another journal."""
    FLAGGING = "flagging"
    """The node is writing its rejoin flag, or repairing its journal before the rejoin."""
    JOINING = "joining"
    """The node was added to the cluster, and takes the steps of a rejoin to get its incarnation."""
    REJOINING = "rejoining"
    """The rejoin flag is stored. The node relearns its promises, and then becomes a member."""
    STARTING = "starting"
    """The node is asking its peers what they have seen of it."""
    AWAITING_LIST = "awaiting list"
    """The journal is new, and the node waits until an existing cluster lists it."""
    MEMBERS_DIFFER = "members differ"
    """The journal is new, and a peer is configured with other members."""
    FOUNDING = "founding"
    """The journal is new, and the node waits for all members to found the cluster."""
    MEMBER = "member"
    """The node votes and serves. After a rejoin, it may still be restoring some repositories."""


@dataclass(frozen=True, slots=True)
class Behavior:
    standing: Standing
    """The word that /health shows."""
    serves: bool = False
    """Whether the node answers requests for repositories."""
    flags_loss: bool = False
    """Whether a sign of lost promises leads to ``FLAGGING``."""


BEHAVIOR: Mapping[State, Behavior] = {
    State.STOPPED: Behavior("stopped"),
    State.JOURNAL_GONE: Behavior("rejoining"),
    State.FLAGGING: Behavior("rejoining"),
    State.JOINING: Behavior("new"),
    State.REJOINING: Behavior("rejoining"),
    State.STARTING: Behavior("starting", flags_loss=True),
    State.AWAITING_LIST: Behavior("new", flags_loss=True),
    State.MEMBERS_DIFFER: Behavior("new", flags_loss=True),
    State.FOUNDING: Behavior("new", flags_loss=True),
    State.MEMBER: Behavior("member", serves=True, flags_loss=True),
}
