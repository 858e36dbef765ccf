"""The planted bugs for handovers (P1–P16) and labels (N5).

P5 has no planted bug, because simply choosing the highest ballot would also be safe: later voter
sets use higher ballots (P11).
"""

from node.protocol.consensus import clients, coordinator
from node.protocol.consensus.coordinator import Coordinator
from node.protocol.consensus.voter import Voter
from node.protocol.model.handover import Handover, Readiness
from node.protocol.model.quorum import VoterSet
from node.protocol.model.register import Register
from node.protocol.reads.barrier import Barrier
from node.protocol.recovery import rejoin_repository, snapshot
from tests.simulation.planted.planting import Mutation, replaced, rewritten
from tests.simulation.scenarios.disk import Disk
from tests.simulation.scenarios.invariants import Invariants
from tests.simulation.scenarios.membership import Membership
from tests.simulation.scenarios.mover import Mover
from tests.simulation.scenarios.simulator import Simulator

_WHOLE = "not all(self._answers(voter) and voter.disk.is_whole(version) for voter in voters)"

HANDOVERS = (
    Mutation(
        "old_promises_counted",
        "P1",
        "promises of the old voters are void under the new ones",
        (
            rewritten(
                Coordinator,
                "_on_other_voters",
                ("self.state not in _BETWEEN_CLAIMS", "self.state is State.OWNING"),
            ),
        ),
        profile="handovers",
    ),
    Mutation(
        "moved_ignored",
        "P1",
        "a coordinator that is answered moved catches up",
        (rewritten(Coordinator, "_on_refused", ("moved = refused.moved", "moved = None")),),
        scenario="missed handover",
    ),
    Mutation(
        "claim_of_a_later_set_refused",
        "P1",
        "a voter that has missed a handover catches up",
        (
            rewritten(
                Voter,
                "_check_other_set",
                ("self._grow(session, committed)", "self._refuse(session)"),
            ),
        ),
        scenario="missed handover",
    ),
    Mutation(
        "owner_goes_on",
        "P2",
        "a handover ends ownership",
        (
            rewritten(
                Coordinator,
                "_on_other_voters",
                ("not in _BETWEEN_CLAIMS", "not in (*_BETWEEN_CLAIMS, State.OWNING)"),
            ),
        ),
        profile="handovers",
    ),
    Mutation(
        "new_voters_not_asked",
        "P3",
        "a handover waits for a majority of the new voters",
        (replaced(Readiness, "reached", True),),
        profile="handovers",
    ),
    Mutation(
        "read_stops_at_the_handover",
        "P4",
        "a read that has waited for a handover asks the new voters",
        (replaced(Barrier, "holds", lambda *_: True),),
        scenario="read across a handover",
    ),
    Mutation(
        "unrestored_voter_answers",
        "P6",
        "a node answers for a repository only after restoring it",
        (rewritten(Membership, "_clear", ("= node.sim.placed", "= False")),),
        scenario="sources without a copy",
    ),
    Mutation(
        "departure_forgotten",
        "P7",
        "a node that has dropped its record abstains in all earlier sets",
        (
            rewritten(
                Disk,
                "depart",
                ("max(moved, earlier, key=lambda each: each.committed.version)", "None"),
            ),
            replaced(Invariants, "woken", lambda *_: None),
        ),
        scenario="left and asked again",
    ),
    Mutation(
        "replaced_voter_leaves_at_once",
        "P8",
        "a replaced voter stays until the new voters have the handover",
        (
            rewritten(Mover, "leave", (_WHOLE, "False")),
            replaced(Invariants, "left", lambda *_: None),
        ),
        scenario="only the replaced voter knows",
    ),
    Mutation(
        "several_voters_replaced",
        "P9",
        "a handover adds one voter",
        (rewritten(Handover, "objection", ("len(new - old) > added_max", "False")),),
        profile="handovers",
    ),
    Mutation(
        "handover_needs_the_quorum",
        "P10",
        "a majority decides a handover",
        (rewritten(Coordinator, "_issue", ("change.kind is ChangeKind.HANDOVER", "False")),),
        scenario="dead voter replaced",
    ),
    Mutation(
        "rounds_go_on",
        "P11",
        "each set has rounds of its own",
        (replaced(VoterSet, "first_round", 0),),
        profile="handovers",
    ),
    Mutation(
        "history_checked_against_one_set",
        "P12",
        "a certificate is checked against the voters at its change's base",
        (rewritten(Simulator, "steps", ("voters[change.base]", "here.voters")),),
        profile="handovers",
    ),
    Mutation(
        "handover_checked_against_the_new_set",
        "P12",
        "the old voters prove a snapshot that ends with a handover",
        (
            rewritten(
                snapshot, "proved", ("change.voters_before(outline.voters)", "outline.voters")
            ),
        ),
        profile="handovers",
    ),
    Mutation(
        "snapshot_of_other_voters_refused",
        "P12",
        "a snapshot may bring a later set",
        (rewritten(VoterSet, "may_follow", ("self.number > earlier.number", "False")),),
        profile="handovers",
    ),
    Mutation(
        "copy_dropped_for_a_majority",
        "P13",
        "a copy is dropped only when every new voter is whole",
        (rewritten(Mover, "leave", ("if not all(", "if register.voters.majority > sum(")),),
        profile="handovers",
    ),
    Mutation(
        "restored_from_any_members",
        "P14",
        "the sources are a majority of the repository's voters",
        (
            replaced(
                rejoin_repository,
                "_missing",
                lambda me, voters, pages: "" if len(pages) > 3 else "too few",
            ),
        ),
        scenario="sources without a copy",
    ),
    Mutation(
        "restored_during_a_handover",
        "P14",
        "a restore waits while a handover is in doubt",
        (replaced(rejoin_repository, "_handover_in_doubt", lambda _: False),),
        scenario="lost after a handover",
    ),
    Mutation(
        "tombstone_restored_too_early",
        "P14",
        "a replaced voter counts as restored only when a majority of the new voters "
        "has the handover",
        (replaced(rejoin_repository, "_taken_over", lambda *_: True),),
        scenario="replaced and lost",
    ),
    Mutation(
        "replaced_voter_claims",
        "P15",
        "only voters claim",
        (replaced(coordinator, "abstention", lambda *_: None),),
        profile="handovers",
    ),
    Mutation(
        "older_node_list_accepted",
        "P16",
        "a handover from an older node list is refused",
        (
            rewritten(
                Handover, "objection", ("self.new.nodes_version < in_force.nodes_version", "False")
            ),
        ),
        profile="handovers",
    ),
    Mutation(
        "label_not_checked",
        "N5",
        "a request that was judged by an older list is refused",
        (rewritten(clients, "form", ("asked.list_version < register.labeled", "False")),),
        profile="handovers",
    ),
    Mutation(
        "label_falls",
        "N5",
        "labels only rise",
        (rewritten(Register, "refuses", ("label.version > self.labeled", "True")),),
        profile="handovers",
    ),
)
