"""The bounds that can be explored, by name.
Every number is an upper limit on how often something may happen in one run."""

from dataclasses import dataclass, fields

from tests.simulation.exhaustive.actions import Cost


@dataclass(frozen=True, slots=True)
class Budget:
    """How many more times each kind of event may happen. Every state includes a budget.
    The field order matches ``Cost``."""

    crashes: int = 0
    losses: int = 0
    duplicates: int = 0
    """Losses and duplicates are counted only when the search's reductions are being tested; see
    ``Bound.copies``."""
    timers: int = 0
    claims: int = 1
    refusals: int = 0
    gossips: int = 0
    wipes: int = 0
    snapshots: int = 0
    leaves: int = 0

    def less(self, costs: tuple[Cost, ...]) -> Budget | None:
        """Returns the budget that remains after ``costs``, or ``None`` if the costs exceed the
        budget."""
        if not costs:
            return self
        left = {field.name: getattr(self, field.name) for field in fields(self)}
        for cost in costs:
            left[cost.value] -= 1
        return Budget(**left) if min(left.values()) >= 0 else None


@dataclass(frozen=True, slots=True)
class Bound:
    """The limits of one search: the cluster, the client requests, and the number of faults."""

    name: str
    what: str
    voters: int
    pushes: tuple[tuple[int, str], ...]
    """Pairs of (node number, transaction name). Each push may arrive at any time. The name encodes
    the request. Suffix "p" adds a pack. Prefix "c" creates the repository. "h124" is a handover to
    nodes 1, 2 and 4. With suffix "s", the push arrives while its node is in doubt, and may be
    delegated (C9). "lookup" asks for the outcome of delegated pushes (C12). "announce" asks for the
    refs, which starts an early claim (C13). All pushes with prefix "k" share an idempotency key
    (D6). "lock" takes a lock, which a push with prefix "u" was not checked against (L11). "list"
    gives its node round 0 (C17)."""
    budget: Budget
    crashers: tuple[int, ...] = (1,)
    """The nodes that may crash, at any point.
    If ``restarts`` is set, each may restart at any time."""
    wipers: tuple[int, ...] = ()
    """The nodes whose disk may be lost, at any point."""
    apart: tuple[int, ...] = ()
    """Nodes that cannot reach each other.
    They are reconnected only for the check in ``settling.py``."""
    restarts: bool = True
    settlers: tuple[int, ...] = ()
    """The nodes whose timers may fire. The other nodes never start a claim.
    If the tuple is empty, all timers may fire."""
    unsettled: tuple[str, ...] = ()
    """Timers that never fire in this search."""
    copies: bool = True
    """If true, a message may be delivered any number of times.
    If false, the budget limits losses and duplicates."""
    prompt: bool = False
    """If true, a node handles no other event between starting a write and receiving its result. The
    node may still crash, either before the write is durable or before the result arrives."""
    quick: bool = False
    """Whether the search completes within seconds, so that ``make test`` runs it."""
    reduced: bool = True
    """Whether messages that can no longer have an effect are removed at once (``space.py``)."""
    first: int = 0
    """The number of initial voters, for handover searches.
    If set, a wiped node restores repositories one by one (P14)."""
    spare: int = 1
    """With handovers, the number of nodes that may be permanently down while the others settle."""
    created: bool = True
    """Whether the repository exists at the start."""

    @property
    def is_plain(self) -> bool:
        """Whether the bound is about one push to three voters, which is the usual case."""
        return len(self.pushes) == 1 and self.voters == 3


ANYBODY = (1, 2, 3)

_TABLE = (
    Bound(
        "push",
        "a push; any losses and copies; any one timer of anybody",
        3,
        ((1, "t1"),),
        Budget(timers=1, claims=2),
        prompt=True,
        quick=True,
    ),
    Bound(
        "crash",
        "a push; anybody crashes once, at any point, and may start again; any losses and copies; "
        "one timer of 1 or 2",
        3,
        ((1, "t1"),),
        Budget(crashes=1, timers=1, claims=2),
        crashers=ANYBODY,
        settlers=(1, 2),
        prompt=True,
        quick=True,
    ),
    Bound(
        "objects",
        "a push with a pack; one staging or one write of anybody fails; any losses and copies; "
        "one timer of 1 or 2",
        3,
        ((1, "t1p"),),
        Budget(refusals=1, timers=1, claims=2),
        settlers=(1, 2),
        quick=True,
        prompt=True,
    ),
    Bound(
        "files",
        "an upload; one staging or one write of anybody fails; any losses and copies; "
        "one timer of 1 or 2",
        3,
        ((1, "t1f"),),
        Budget(refusals=1, timers=1, claims=2),
        settlers=(1, 2),
        prompt=True,
    ),
    Bound(
        "wipe",
        "a push; the disk of 2 is lost at any point, and it rejoins; any losses and copies; "
        "no timer",
        3,
        ((1, "t1"),),
        Budget(wipes=1),
        wipers=(2,),
        prompt=True,
        quick=True,
    ),
    Bound(
        "rejoin",
        "a push; the disk of 2 or 3 is lost at any point, and it rejoins; any losses and copies; "
        "one timer of 1 or 2",
        3,
        ((1, "t1"),),
        Budget(timers=1, claims=2, wipes=1),
        settlers=(1, 2),
        wipers=(2, 3),
        prompt=True,
    ),
    Bound(
        "takeover",
        "a push; its coordinator crashes at any point and may start again; 2 takes over; "
        "any losses and copies; two timers",
        3,
        ((1, "t1"),),
        Budget(crashes=1, timers=2, claims=2),
        settlers=(1, 2),
        prompt=True,
    ),
    Bound(
        "takeover-long",
        "the same, with three timers and three claims",
        3,
        ((1, "t1"),),
        Budget(crashes=1, timers=3, claims=3),
        settlers=(1, 2),
        prompt=True,
    ),
    Bound(
        "takeover-from-above",
        "the coordinator is 3, whose ballots beat those of 1, who takes over; else as takeover",
        3,
        ((3, "t1"),),
        Budget(crashes=1, timers=2, claims=3),
        crashers=(3,),
        settlers=(1, 3),
        prompt=True,
    ),
    Bound(
        "slow-journals",
        "a push; anything may reach a node between a write and its result; any losses and copies; "
        "one timer of 1 or 2",
        3,
        ((1, "t1"),),
        Budget(timers=1, claims=2),
        settlers=(1, 2),
    ),
    Bound(
        "slow-journals-crash",
        "the same, and its coordinator crashes at any point",
        3,
        ((1, "t1"),),
        Budget(crashes=1, timers=1, claims=2),
        settlers=(1, 2),
    ),
    Bound(
        "reclaim",
        "two pushes at 1, which crashes at any point, also between sending and writing, "
        "and claims again; 3 is cut off from it",
        3,
        ((1, "t1"), (1, "t2")),
        Budget(crashes=1, claims=2),
        apart=(1, 3),
    ),
    Bound(
        "overtaken",
        "a push at 1; 2's early claim may reach 1 while it writes beside its peers; "
        "1 may claim again; 2 and 3 are apart",
        3,
        ((1, "t1"), (2, "announce")),
        Budget(timers=1, claims=3),
        settlers=(1,),
        unsettled=(
            "settle",
            "too late",
            "claim over",
            "claim again",
            "deadline",
            "send again",
            "give up",
        ),
        apart=(2, 3),
    ),
    Bound(
        "duel",
        "two coordinators with a push each, one claim each; any losses and copies; no timer",
        3,
        ((1, "t1"), (2, "t2")),
        Budget(claims=2),
        prompt=True,
    ),
    Bound(
        "two",
        "two coordinators with a push each; any losses and copies; one timer of either",
        3,
        ((1, "t1"), (2, "t2")),
        Budget(timers=1, claims=3),
        settlers=(1, 2),
        prompt=True,
    ),
    Bound(
        "two-crash",
        "the same, and the first crashes at any point",
        3,
        ((1, "t1"), (2, "t2")),
        Budget(crashes=1, timers=1, claims=3),
        settlers=(1, 2),
        prompt=True,
    ),
    Bound(
        "series",
        "two pushes in a row at 1; any losses and copies; 2 crashes at any point; no timer",
        3,
        ((1, "t1"), (1, "t2")),
        Budget(crashes=1),
        crashers=(2,),
        prompt=True,
    ),
    Bound(
        "series-crash",
        "two pushes in a row at 1, which crashes at any point; 2 takes over; one timer",
        3,
        ((1, "t1"), (1, "t2")),
        Budget(crashes=1, timers=1, claims=2),
        settlers=(1, 2),
        prompt=True,
    ),
    Bound(
        "snapshot",
        "as duel, and anybody who is two versions behind may take a snapshot, "
        "also with a push in doubt",
        3,
        ((1, "t1"), (2, "t2")),
        Budget(claims=2, snapshots=1),
        prompt=True,
    ),
    Bound(
        "snapshot-apart",
        "the same, and all messages between the two coordinators are lost",
        3,
        ((1, "t1"), (2, "t2")),
        Budget(claims=2, snapshots=1),
        apart=(1, 2),
        prompt=True,
        quick=True,
    ),
    Bound(
        "key",
        "two coordinators with a copy of one request each; any losses and copies; no timer",
        3,
        ((1, "k1"), (2, "k2")),
        Budget(claims=2),
        prompt=True,
    ),
    Bound(
        "key-restart",
        "two copies of one request reach 1, which crashes at any point and may start again",
        3,
        ((1, "k1"), (1, "k2")),
        Budget(claims=2, crashes=1),
        apart=(1, 3),
        prompt=True,
    ),
    Bound(
        "key-snapshot",
        "1 has a copy of a request and a push; 2 has another copy, and may skip both by a snapshot",
        3,
        ((1, "k1"), (1, "t1"), (2, "k2")),
        Budget(claims=2, snapshots=1),
        apart=(1, 2),
        prompt=True,
    ),
    Bound(
        "lock",
        "1 grants a lock; 2 has a push that was checked before; any losses and copies; no timer",
        3,
        ((1, "lock"), (2, "u1")),
        Budget(claims=2),
        apart=(1, 2),
        prompt=True,
    ),
    Bound(
        "key-handover",
        "1 has a copy of a request, and replaces 3 by 4; 4 has another copy",
        4,
        ((1, "k1"), (1, "h124"), (4, "k2")),
        Budget(claims=2),
        first=3,
        prompt=True,
    ),
    Bound(
        "snapshot-crash",
        "as snapshot-apart; anything may reach a node between a write and its result; "
        "1 crashes at any point",
        3,
        ((1, "t1"), (2, "t2")),
        Budget(crashes=1, claims=2, snapshots=1),
        apart=(1, 2),
    ),
    Bound(
        "four",
        "four voters (quorum 3, blocking set 2): a push; its coordinator crashes at any point; "
        "2 takes over; two timers",
        4,
        ((1, "t1"),),
        Budget(crashes=1, timers=2, claims=2),
        settlers=(1, 2),
        prompt=True,
    ),
    Bound(
        "five-push",
        "five voters: a push; any losses and copies; no timer",
        5,
        ((1, "t1"),),
        Budget(claims=1),
        prompt=True,
    ),
    Bound(
        "five",
        "five voters: a push; its coordinator crashes at any point; 2 takes over; one timer",
        5,
        ((1, "t1"),),
        Budget(crashes=1, timers=1, claims=2),
        settlers=(1, 2),
        prompt=True,
    ),
    Bound(
        "delegation",
        "1 pushes; 2 hands it a push, and may recall that by a takeover; any losses and copies, "
        "none between 1 and 3",
        3,
        ((1, "t1"), (2, "t2s")),
        Budget(claims=2),
        apart=(1, 3),
        prompt=True,
    ),
    Bound(
        "delegation-crash",
        "the same, and 1 crashes at any point and may start again; one timer of 2",
        3,
        ((1, "t1"), (2, "t2s")),
        Budget(crashes=1, timers=1, claims=2),
        settlers=(2,),
        apart=(1, 3),
        prompt=True,
    ),
    Bound(
        "lookup-owner",
        "1 pushes; 2 hands it a push; 1 is asked about that push; any losses and copies, "
        "none between 1 and 3; one timer of 1",
        3,
        ((1, "t1"), (2, "t2s"), (1, "lookup")),
        Budget(timers=1, claims=2),
        settlers=(1,),
        apart=(1, 3),
        prompt=True,
    ),
    Bound(
        "lookup",
        "1 pushes; 2 hands it a push; 3 is asked about that push; any losses and copies, "
        "none between 2 and 3",
        3,
        ((1, "t1"), (2, "t2s"), (3, "lookup")),
        Budget(claims=2),
        apart=(2, 3),
        prompt=True,
    ),
    Bound(
        "early-claim",
        "1 is told of a push, before or after it arrives; 1 crashes at any point; "
        "any losses and copies; one timer of 1",
        3,
        ((1, "announce"), (1, "t1")),
        Budget(crashes=1, timers=1, claims=2),
        settlers=(1,),
        prompt=True,
    ),
    Bound(
        "early-claim-rival",
        "1 pushes; 2 is told of a push that never comes; any losses and copies; no timer",
        3,
        ((1, "t1"), (2, "announce")),
        Budget(claims=2),
        prompt=True,
    ),
    Bound(
        "early-claim-delegation",
        "1 pushes; 2 hands it a push; 3 is told of a push that never comes; "
        "any losses and copies, none between 2 and 3",
        3,
        ((1, "t1"), (2, "t2s"), (3, "announce")),
        Budget(claims=2),
        apart=(2, 3),
        prompt=True,
    ),
    Bound(
        "handover",
        "1 replaces 3 by 4, then pushes; any losses and copies; no timer",
        4,
        ((1, "h124"), (1, "t1")),
        Budget(claims=2),
        first=3,
        prompt=True,
    ),
    Bound(
        "replace",
        "1 replaces 3 by 4 while 2 pushes; any losses and copies; no timer",
        4,
        ((1, "h124"), (2, "t1")),
        Budget(claims=3),
        first=3,
        prompt=True,
    ),
    Bound(
        "replace-owner",
        "1 replaces itself by 4, and crashes at any point; 2 takes over; 4 pushes; one timer",
        4,
        ((1, "h234"), (4, "t1")),
        Budget(claims=3, crashes=1, timers=1),
        first=3,
        settlers=(2,),
        prompt=True,
    ),
    Bound(
        "replace-owner-idle",
        "the same without the push",
        4,
        ((1, "h234"),),
        Budget(claims=2, crashes=1, timers=1),
        first=3,
        settlers=(2,),
        prompt=True,
    ),
    Bound(
        "grow",
        "the only voter pushes and adds two; 2 pushes; anybody may catch up once",
        3,
        ((1, "t1"), (1, "h123"), (2, "t2")),
        Budget(claims=2, gossips=1),
        first=1,
        spare=0,
        prompt=True,
    ),
    Bound(
        "there-and-back",
        "of two voters, 2 is replaced by 3, may drop its copy, returns and pushes",
        3,
        ((1, "h13"), (1, "h12"), (2, "t1")),
        Budget(claims=3, leaves=1, gossips=1),
        first=2,
        quick=True,
        spare=0,
        prompt=True,
    ),
    Bound(
        "lost-disk",
        "three of four nodes vote; a push; the disk of 2 is lost at any point, "
        "and it restores the repository",
        4,
        ((1, "t1"),),
        Budget(wipes=1),
        first=3,
        wipers=(2,),
        quick=True,
        prompt=True,
    ),
    Bound(
        "rejoin-in-handover",
        "1 replaces 3 by 4, which pushes; the disk of 1 is lost at any point, "
        "and it restores the repository",
        4,
        ((1, "h124"), (4, "t1")),
        Budget(claims=2, wipes=1),
        first=3,
        wipers=(1,),
        prompt=True,
    ),
    Bound(
        "rejoin-in-handover-idle",
        "the same without the push",
        4,
        ((1, "h124"),),
        Budget(wipes=1),
        first=3,
        wipers=(1,),
        prompt=True,
    ),
    Bound(
        "rejoin-replaced",
        "1 replaces 3 by 4; the disk of 3 is lost at any point, "
        "and it restores the repository or its tombstone",
        4,
        ((1, "h124"),),
        Budget(wipes=1),
        first=3,
        wipers=(3,),
        prompt=True,
    ),
    Bound(
        "snapshot-over-handover",
        "1 pushes and replaces 3 by 4, which pushes; "
        "anybody who is two versions behind may take a snapshot",
        4,
        ((1, "t1"), (1, "h124"), (4, "t2")),
        Budget(claims=2, snapshots=1),
        first=3,
        prompt=True,
    ),
    Bound(
        "birth",
        "2 creates the repository while 1 replaces 3 by 4 among its first voters",
        4,
        ((1, "h124"), (2, "c1")),
        Budget(claims=2),
        first=3,
        created=False,
        prompt=True,
    ),
    Bound(
        "listed",
        "3 lists the repository and creates it, while 1 creates it too; any losses and copies",
        3,
        ((3, "list"), (3, "c1"), (1, "c2")),
        Budget(claims=1),
        created=False,
        prompt=True,
    ),
    Bound(
        "listed-crash",
        "1 lists the repository and creates it, and crashes at any point; one timer of 1 or 2",
        3,
        ((1, "list"), (1, "c1")),
        Budget(crashes=1, timers=1, claims=1),
        settlers=(1, 2),
        created=False,
        prompt=True,
    ),
    Bound(
        "listed-wipe",
        "1 lists the repository and creates it; the disk of 2 is lost at any point",
        3,
        ((1, "list"), (1, "c1")),
        Budget(wipes=1, claims=1),
        wipers=(2,),
        created=False,
        prompt=True,
    ),
    Bound(
        "listed-delegation",
        "1 lists the repository and creates it; 2 may delegate a push to it; nobody claims",
        3,
        ((1, "list"), (1, "c1"), (2, "t2s")),
        Budget(claims=0),
        created=False,
        prompt=True,
    ),
    Bound(
        "listed-birth",
        "2 lists the repository and creates it, while 1 replaces 3 by 4 among its first voters",
        4,
        ((1, "h124"), (2, "list"), (2, "c1")),
        Budget(claims=1),
        first=3,
        created=False,
        prompt=True,
    ),
)

BOUNDS = {bound.name: bound for bound in _TABLE}
