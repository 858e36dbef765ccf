"""All kinds of simulated fault, and the profiles from which schedules are drawn.

A fault is counted only if it had an effect, such as a lost message or a write that a power cut
removed. A kind that never fired fails the run. ``Profile`` sets how often each kind happens. A
schedule draws a profile and then its own rates, so that no two schedules are alike. Biased profiles
reach states that random schedules seldom reach: many take-overs at once, aborts that are overtaken
by late messages, or a change that only one voter accepted before the coordinator died.
"""

from dataclasses import dataclass, replace
from enum import Enum

from node.protocol.recovery.snapshot import FAR


class Fault(Enum):
    """One kind of fault."""

    CRASH = "crash"
    """The process dies between two effects or at a random time. Its writes still reach the disk."""
    POWER_CUT = "crash with unsynced loss"
    """Writes that were not fsynced are lost.
    This affects refs, staged files and any number of the latest journal writes."""
    TORN = "torn record"
    """Like a power cut, but the first lost record is half written.
    Its checksum fails, so it is dropped like the later ones."""
    FSYNC = "fsync error"
    """A write may or may not have reached the disk.
    Every later write is refused until the node restarts."""
    FULL = "disk full"
    """All writes fail for some time, until there is free space again."""
    SLOW = "slow journal"
    """Writes take up to half a second to be fsynced."""
    SLOW_DISK = "slow disk"
    """Every sync of some or all nodes takes between 0.1 and 3 s, throughout the schedule."""
    DISK_STALL = "stalled disk"
    """Some or all disks complete no sync for several seconds."""
    WIPE = "wipe"
    """The whole disk is lost. The node comes back with a new journal, and must rejoin (R4)."""
    SNAPSHOT = "old snapshot restored"
    """The disk is rolled back to an earlier state."""
    FLIP = "bit flip"
    """A journal row no longer matches its checksum.
    The node detects this when it next starts, and treats its data as lost."""
    PAUSE = "pause"
    """The process is stopped (SIGSTOP); its clock continues."""
    CLOCK = "clock jump"
    """A node's monotonic clock jumps seconds ahead."""
    DRIFT = "clock drift"
    """A node's clock runs up to a fifth too fast or too slow."""
    WALL = "wall clock jump"
    """A node's wall clock is days off, in either direction."""
    DROP = "drop"
    DUPLICATE = "duplicate"
    DELAY = "delay"
    """A message takes seconds, or arrives after its receiver's restart."""
    GATHERED = "several messages in one envelope"
    """Several messages share an envelope, and are lost, delayed or duplicated together (M2)."""
    REORDER = "reorder"
    """A message overtakes an earlier message between the same two nodes."""
    CUT = "partition both ways"
    ONE_WAY = "partition one way"
    OUTAGE = "short outage"
    """One node's link, or every link, is down for up to 2 s of every 5 s."""
    THIN = "thin link"
    """A message waits for the bytes that were sent before it."""
    BROKER = "broker restart"
    """The broker loses all unconfirmed messages. Publishers wait until the broker is back."""
    REDELIVERY = "redelivery"
    """Messages are delivered again, whether or not they were acknowledged."""
    PURGE = "queue purge"
    """All messages that are in flight to one node are lost."""
    STALL = "stalled publish"
    """A node's messages are sent seconds late and all at once, as after a memory alarm or TCP
    back-pressure."""
    RIVALS = "concurrent coordinators"
    """Several nodes receive a write for the same repository at the same moment."""
    SUSPICION = "wrong suspicion"
    """A node suspects peers that are alive."""
    UNSTAGED = "objects out of reach"
    FORGED = "forged message"
    """A message that is signed by the wrong node or addressed to a different receiver.
    The receiving node refuses it."""
    REPLAYED = "replayed message"
    """A genuine message, repeated at any later time."""
    TARGETED = "targeted loss or delay"
    """One kind of message between certain nodes is nearly always lost or late, so that take-overs
    reach rare states."""
    AIMED = "aimed crash"
    """A node dies just before a certain effect, such as writing its decision or sending its
    commit."""
    HANDOVER_PUSH = "push during a handover"
    """This kind of fault and all kinds below it happen within 0.4 s after a handover is
    submitted."""
    HANDOVER_READ = "read during a handover"
    HANDOVER_LOSS = "disk lost during a handover"
    OWNER_DIES = "crash aimed at a handover's coordinator"
    NEWCOMER_DIES = "new voter crashes"
    NEWCOMER_FULL = "new voter's disk is full"
    NEWCOMER_LAGS = "new voter gets no objects"
    REPLACED_CUT_OFF = "replaced voter is cut off"
    SWITCHED_OFF = "node stays off after it has left"
    SUSPENDED = "machine sleeps, and its boot clock stands still"


@dataclass(frozen=True, slots=True)
class Profile:
    """The parameters of a schedule.
    One value is drawn uniformly from each tuple, and used for the whole schedule."""

    name: str
    weight: int
    faults_s: float = 2.5
    pushes: tuple[int, int] = (1, 2)
    rivals: tuple[int, ...] = (0, 1)
    """How often several nodes push at once."""
    reads: tuple[int, ...] = (0, 0, 1, 2)
    loss: tuple[float, ...] = (0.0, 0.02, 0.1)
    double: tuple[float, ...] = (0.0, 0.1)
    late: tuple[float, ...] = (0.0, 0.02)
    network_s: tuple[float, ...] = (0.002, 0.02, 0.2)
    sync_s: tuple[float, ...] = (0.0, 0.0, 0.02)
    crashes: tuple[int, ...] = (0, 0, 1)
    aimed: tuple[int, ...] = (0, 0, 1)
    power: tuple[int, ...] = (0, 0, 1)
    disks: tuple[int, ...] = (0, 0, 0, 1)
    pauses: tuple[int, ...] = (0, 0, 0, 1)
    clocks: tuple[int, ...] = (0, 0, 0, 1)
    cuts: tuple[int, ...] = (0, 0, 1)
    broker: tuple[int, ...] = (0, 0, 0, 1)
    suspicions: tuple[int, ...] = (0, 0, 1)
    amnesia: tuple[int, ...] = (0,)
    """How many disks are lost. The affected nodes are always a minority."""
    intruders: tuple[int, ...] = (0, 0, 0, 1)
    """How many intrusions happen. Each intrusion forges or replays four messages."""
    targeted: tuple[int, ...] = (0, 0, 1)
    targeted_kinds: tuple[str, ...] = (
        "Claim",
        "Promise",
        "Prepare",
        "Vote",
        "Vote",
        "Commit",
        "Abort",
    )
    """The kinds of messages that targeted losses and delays may affect."""
    unstaged: tuple[float, ...] = (0.0, 0.0, 0.2)
    withheld: tuple[int, ...] = (0, 0, 0, 1)
    """How often a node is temporarily unable to fetch objects from the others."""
    aimed_at: str = ""
    """The effect just before which ``AIMED`` crashes happen.
    If the string is empty, they may happen before any effect."""
    down_s: float = 2.0
    """The longest time until a crashed node comes back."""
    sizes: tuple[int, ...] = (3, 3, 3, 3, 5)
    joins: tuple[int, ...] = (0, 0, 1)
    """How often a node repacks several of its packs into one (K1)."""
    sweeps: tuple[int, ...] = (0, 0, 0, 2)
    """How often garbage collection (a mark or a sweep) races with a push that refers to an old
    object (K3)."""
    files: int = 0
    """How often two nodes get requests for large files or locks at nearly the same time."""
    stranded: tuple[int, ...] = (0,)
    """How often a node is cut off from all others just after receiving a push."""
    far: tuple[int, ...] = (FAR, FAR, 1)
    """A node that is more than this many versions behind catches up from a snapshot (K9)."""
    lies: tuple[float, ...] = (0.0, 0.0, 0.3)
    """The probability that a snapshot or a page of skipped history is falsified."""
    voters: tuple[int, ...] = ()
    """How many of the nodes vote initially. If the tuple is empty, all nodes always vote."""
    handovers: tuple[int, ...] = ()
    labels: tuple[int, ...] = ()
    slow_s: tuple[float, ...] = ()
    """How long each sync of a slow disk takes."""
    stalls: tuple[int, ...] = ()
    bits_per_s: tuple[float, ...] = ()
    """The bandwidth of each node. If the tuple is empty, it is unlimited."""
    outages: tuple[int, ...] = ()
    """How many short outages follow each other."""
    bounded: int = 0
    """How often a series of bounded reads goes to one node, usually a non-voter.
    One of its two clocks may fail meanwhile."""


PROFILES = (
    Profile("mixed", 4),
    Profile(
        "long",
        1,
        faults_s=6.0,
        pushes=(2, 8),
        rivals=(0, 1),
        crashes=(0, 1, 3),
        cuts=(0, 1, 3),
        suspicions=(0, 1, 3),
        sizes=(1, 2, 3, 3, 4, 5, 5, 6),
    ),
    Profile(
        "storm",
        3,
        faults_s=3.0,
        pushes=(0, 1),
        rivals=(1,),
        suspicions=(1, 2),
        aimed=(0, 1, 2),
        targeted=(0, 1),
        reads=(0,),
    ),
    Profile(
        "late",
        3,
        faults_s=4.0,
        late=(0.1, 0.3),
        double=(0.1, 0.4),
        targeted=(1, 2),
        targeted_kinds=("Vote", "Vote", "Abort", "Prepare", "Claim"),
        pushes=(0, 1),
        rivals=(0, 1),
        reads=(0,),
        withheld=(0, 1),
    ),
    Profile(
        "takeover",
        3,
        faults_s=7.0,
        pushes=(1, 1),
        rivals=(0, 0, 1),
        targeted=(1, 2),
        targeted_kinds=("Vote", "Vote", "Prepare", "Promise"),
        aimed=(1, 2),
        aimed_at="Send Commit",
        down_s=7.0,
        reads=(0, 1),
        withheld=(0, 1, 2),
        loss=(0.0, 0.1, 0.3),
    ),
    Profile(
        "minority", 3, pushes=(1, 2), targeted=(1, 2, 3), aimed=(1, 2), reads=(0, 1), cuts=(0, 1)
    ),
    Profile(
        "power",
        2,
        sync_s=(0.005, 0.05, 0.3),
        power=(1, 2, 3),
        disks=(0, 1),
        pushes=(0, 2),
        rivals=(1,),
    ),
    Profile(
        "amnesia",
        4,
        faults_s=3.0,
        amnesia=(1, 1, 2, 3),
        late=(0.0, 0.1, 0.3),
        targeted=(0, 1, 2),
        pushes=(1, 2),
        rivals=(0, 1),
        aimed=(0, 1),
        sizes=(3, 3, 3, 5),
    ),
    Profile(
        "packs",
        3,
        faults_s=4.0,
        pushes=(4, 10),
        joins=(2, 4, 8),
        sweeps=(0, 3, 6),
        stranded=(1, 1, 2),
        far=(FAR, 1, 2),
        lies=(0.0, 0.5),
        amnesia=(0, 0, 1, 3),
        network_s=(0.002, 0.02),
        sync_s=(0.0, 0.02, 0.05),
    ),
    Profile(
        "files",
        2,
        files=10,
        pushes=(0, 2),
        sweeps=(0, 2),
        far=(FAR, 1),
        amnesia=(0, 0, 1),
        network_s=(0.002, 0.02),
    ),
    Profile(
        "handovers",
        4,
        faults_s=4.0,
        sizes=(4, 5, 5, 6, 7),
        voters=(3, 3, 3, 3, 1),
        handovers=(1, 2, 4),
        labels=(0, 0, 2),
        pushes=(1, 3),
        targeted=(0, 1, 2),
        targeted_kinds=("Claim", "Promise", "Prepare", "Vote", "Commit", "Commit"),
        far=(FAR, 1),
        network_s=(0.002, 0.02, 0.05),
    ),
    Profile(
        "restores",
        3,
        faults_s=4.0,
        sizes=(5, 6, 7),
        voters=(3, 3, 3, 5),
        handovers=(1, 2, 3),
        labels=(0,),
        amnesia=(1, 1, 2),
        targeted=(0, 1, 2),
        targeted_kinds=("Prepare", "Vote", "Commit", "Commit"),
        far=(FAR, 1),
        network_s=(0.002, 0.02, 0.05),
    ),
    Profile("broker", 2, broker=(1, 2, 3), intruders=(0, 1, 2), pauses=(0, 1), clocks=(0, 1)),
    Profile(
        "readers",
        3,
        pushes=(1, 2),
        rivals=(0,),
        reads=(3, 6),
        targeted=(1, 2),
        targeted_kinds=("Commit", "Commit", "Vote"),
        aimed=(0, 1),
        cuts=(0, 1),
    ),
    Profile(
        "regions",
        0,
        faults_s=4.0,
        sizes=(5, 6),
        voters=(3,),
        handovers=(0, 1, 3),
        labels=(0,),
        pushes=(4, 8),
        bounded=3,
        cuts=(0, 1, 2),
        clocks=(0, 1),
        network_s=(0.02, 0.08, 0.2),
    ),
)
"""The profiles. One with weight 0 is used only when no other profile is allowed."""

_NONE = (0,)
SLOW = Profile(
    "slow",
    0,
    faults_s=8.0,
    pushes=(2, 6),
    rivals=(0, 1, 2),
    slow_s=(0.0, 0.1, 0.3, 1.5, 3.0),
    stalls=(0, 0, 1, 2),
    pauses=(0, 1, 2),
    crashes=(0, 0, 0, 1),
    network_s=(0.002, 0.02, 0.3),
    **dict.fromkeys(
        ("loss", "late", "unstaged", "lies", "aimed", "power", "disks", "clocks", "cuts", "broker"),
        _NONE,
    ),
    **dict.fromkeys(("suspicions", "intruders", "targeted", "withheld"), _NONE),
)
"""Much is slow, and little fails, so almost no refusal is justified.
One schedule in ten uses this profile."""

_HEALTHY = replace(
    SLOW, slow_s=(), stalls=(), pauses=_NONE, crashes=_NONE, network_s=(0.002, 0.02), far=(FAR,)
)
THIN = replace(
    _HEALTHY,
    name="thin",
    faults_s=4.0,
    bits_per_s=(2e6, 2e6, 5e6, 2e7),
    pushes=(0, 0),
    **dict.fromkeys(("rivals", "double", "joins", "sweeps"), _NONE),
)
"""Large pushes cross thin links, and nothing fails. One schedule in twenty uses this profile."""

OUTAGES = replace(_HEALTHY, name="outages", faults_s=14.0, outages=(1, 3, 3))
"""Links are down for moments, and nothing else fails. One schedule in twenty uses this profile."""

GENTLE = (SLOW, THIN, OUTAGES)
"""The profiles with few faults. Their clusters send keepalives, and use the real time limit."""
