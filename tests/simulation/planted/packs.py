"""The planted bugs for packs and snapshots (K1, K3, K6, K9, K10), and for large files (L1, L5)."""

from node.protocol.consensus import batch
from node.protocol.consensus.acceptor import SnapshotOp
from node.protocol.consensus.clients import Clients
from node.protocol.consensus.voter import Voter
from node.protocol.model.register import Register
from node.protocol.recovery import catch_up, snapshot
from node.protocol.replica import Replica
from tests.simulation.planted.planting import Mutation, replaced, rewritten
from tests.simulation.scenarios.backfill import Backfill
from tests.simulation.scenarios.cluster_node import Node
from tests.simulation.scenarios.learner import Learner

_RAISED = "record.at(self.change.position)"

PACKS = (
    Mutation(
        "pushed_pack_not_listed",
        "K1",
        "a push adds its packs to the list",
        (
            rewritten(
                Register,
                "_after_push",
                ("in request.packs:", "in request.packs if request.replaces else ():"),
            ),
        ),
        profile="packs",
    ),
    Mutation(
        "replaced_pack_stays_listed",
        "K1",
        "a change of packs takes the replaced ones off the list",
        (rewritten(Register, "_after_push", ("packs[name] = None", "pass")),),
        profile="packs",
    ),
    Mutation(
        "replaced_pack_need_not_be_listed",
        "K1",
        "a change of packs is refused if one of them is not listed",
        (
            rewritten(
                Register,
                "_refuses_maintenance",
                ("if name not in self.packs", "if False"),
                ("if self.packs[name].version < self.marked", "if False"),
            ),
        ),
        schedule=(
            "a node joins the packs of a repository that was deleted and created again: "
            "the deleted objects are back"
        ),
        scenario="joined too late",
    ),
    Mutation(
        "push_from_before_the_mark",
        "K3",
        "a push that was examined before a mark is refused",
        (
            rewritten(batch, "_fit", ("asked.request.marked != register.marked", "False")),
            rewritten(Register, "refuses", ("request.marked != self.marked", "False")),
        ),
        schedule=(
            "a push finds its object on a node that has missed the sweep: "
            "the branch has no object anywhere"
        ),
        scenario="revived too late",
    ),
    Mutation(
        "push_stands_on_marked_packs",
        "K3",
        "during a sweep a push brings all that no ref reaches",
        (rewritten(Node, "revive", ("if completed", "if False")),),
        profile="packs",
    ),
    Mutation(
        "sweep_replaces_any_packs",
        "K3",
        "a sweep replaces exactly the marked packs",
        (
            rewritten(
                Register, "_refuses_maintenance", ("request.replaces == self.marked_packs", "True")
            ),
        ),
        schedule=(
            "a marked pack is pushed again while the sweep is packing, and goes with the others"
        ),
        scenario="swept too late",
    ),
    Mutation(
        "change_names_no_value",
        "K6",
        "every change carries the digest of the value that it leads to",
        (rewritten(batch, "_change", ("register.value_after(Change(*parts))", "''")),),
    ),
    Mutation(
        "other_value_gets_a_yes",
        "K6",
        "a voter that computes another value votes no",
        (
            rewritten(
                Voter,
                "_check_change",
                ("change.value != self.register.value_after(change)", "False"),
            ),
        ),
        scenario="spoilt coordinator",
    ),
    Mutation(
        "other_value_stays_in_service",
        "K6",
        "a node that computes another value for a committed change sets its replica aside",
        (rewritten(Replica, "_commit", ("change.value != self.register.value", "False")),),
        scenario="spoilt learner",
    ),
    Mutation(
        "no_snapshots",
        "K9",
        "a node whose next changes name packs that are gone takes a snapshot",
        (
            rewritten(
                Learner,
                "_page",
                ("self._skip(peers,", "self._skip(peers if node.sim.conditions.far < 9 else [],"),
            ),
        ),
        profile="packs",
    ),
    Mutation(
        "snapshot_touches_promised",
        "K9",
        "a snapshot does not change promised",
        (
            rewritten(
                SnapshotOp,
                "on",
                (
                    _RAISED,
                    "AcceptorRecord(record.accepted_ballot, record.accepted, self.change.position)",
                ),
            ),
        ),
        profile="packs",
    ),
    Mutation(
        "snapshot_touches_accepted",
        "K9",
        "a snapshot does not change accepted",
        (
            rewritten(
                SnapshotOp,
                "on",
                (_RAISED, "AcceptorRecord(record.promised, None, self.change.position)"),
            ),
        ),
        profile="packs",
    ),
    Mutation(
        "skipped_doubt_stays",
        "K9",
        "a push in doubt whose version was skipped is unknown: no later version settles it",
        (replaced(Clients, "_skipped", lambda *_: []),),
        profile="packs",
    ),
    Mutation(
        "skipped_doubt_is_aborted",
        "K9",
        "a push in doubt whose version was skipped is never aborted",
        (rewritten(Clients, "_skipped", ("OutcomeKind.UNKNOWN", "OutcomeKind.ABORTED")),),
        profile="packs",
    ),
    Mutation(
        "snapshot_needs_no_certificate",
        "K9",
        "a certificate, or a known position, proves the last change of a snapshot",
        (
            rewritten(
                snapshot,
                "proved",
                ("certificate is None and position not in known_committed", "False"),
            ),
        ),
        profile="packs",
    ),
    Mutation(
        "snapshot_with_any_certificate",
        "K9",
        "the certificate of a snapshot is that of its last change",
        (rewritten(snapshot, "proved", ("if foreign:", "if False:")),),
        profile="packs",
    ),
    Mutation(
        "snapshot_of_any_value",
        "K9",
        "the last change of a snapshot proves its value",
        (rewritten(snapshot, "proved", ("register.value != change.value", "False")),),
        profile="packs",
    ),
    Mutation(
        "snapshot_before_its_packs",
        "K9",
        "the packs of a snapshot are staged first",
        (rewritten(Learner, "_install", ("if node.get(needs, ()):", "if False:")),),
        profile="packs",
    ),
    Mutation(
        "snapshot_packs_dropped_after_eio",
        "K9, O4",
        "the packs of a snapshot stay after a failed fsync: "
        "the next start may find it in the journal",
        (rewritten(Learner, "_installed", ("if not self._node.disk.failed:", "if True:")),),
        profile="packs",
    ),
    Mutation(
        "skipped_history_stays_away",
        "K10",
        "skipped history is downloaded afterwards",
        (replaced(Backfill, "wake", lambda _: None),),
        profile="packs",
    ),
    Mutation(
        "skipped_history_unproved",
        "K10",
        "each base proves the change before it",
        (replaced(catch_up, "leading_to", lambda _, __, entries: list(entries)),),
        profile="packs",
    ),
    Mutation(
        "files_not_checked",
        "L1",
        "a yes says that the large files are here",
        (rewritten(Voter, "_check_change", ("(change.packs or change.files)", "change.packs")),),
        profile="files",
    ),
    Mutation(
        "push_from_before_the_drop",
        "L5",
        "a push that was examined before a drop is refused",
        (
            rewritten(batch, "_fit", ("asked.request.dropped != register.dropped", "False")),
            rewritten(Register, "refuses", ("request.dropped != self.dropped", "False")),
        ),
        profile="files",
    ),
    Mutation(
        "drop_from_before_the_push",
        "L5",
        "a drop is refused if a pack has come since the search",
        (rewritten(Register, "_refuses_lfs", ("each.version > update.searched", "False")),),
        profile="files",
    ),
)
