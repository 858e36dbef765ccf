"""Disables one bug fix at a time, to show that the test detects the bug.
Without the fix, the run of ``Fix.seed`` fails."""

from contextlib import ExitStack, contextmanager
from typing import NamedTuple

from node.cluster.membership import membership, recall
from node.cluster.membership.vouchers import Vouchers
from node.cluster.peers import identity
from node.protocol.recovery import founding
from node.protocol.recovery.epochs import MemberState
from node.protocol.unset import UNSET
from node.service.quorum_loss import survey
from node.service.quorum_loss.recoverer import RecoveryService
from node.storage import node_list
from tests.simulation.planted.planting import Patch, replaced, rewritten


class Fix(NamedTuple):
    seed: int
    patches: list[Patch]

    @contextmanager
    def removed(self):
        with ExitStack() as stack:
            for patch in self.patches:
                stack.enter_context(patch.planted())
            yield


FIXES = {
    # Nodes of separately founded clusters ignore each other.
    "cluster-id": Fix(
        36,
        [
            replaced(each, "foreign", lambda *_: False)
            for each in (founding, identity, membership, node_list, recall)
        ],
    ),
    # A node that has ever been a member never founds a new cluster.
    "founding-file": Fix(26, [replaced(node_list.DiskFolder, "_read_founding", lambda _: None)]),
    # A node may start with an empty journal before its disk is mounted. That disk must still be
    # accepted later.
    "empty-journal": Fix(
        14,
        [
            replaced(
                membership, "has_been_member", lambda _, record: record.state is not MemberState.NEW
            )
        ],
    ),
    # A founder uses the node list stored beside its key to detect that its data predates the
    # cluster's growth.
    "list-beside-key": Fix(
        2,
        [
            replaced(recall, "_lacks_growth", lambda *_: False),
            rewritten(
                recall, "recall", ("newest = key_nodes if", "newest = nodes or key_nodes if")
            ),
        ],
    ),
    # A founder stops serving when a peer proves that the founder has forgotten nodes that it added
    # earlier.
    "vouchers": Fix(70, [replaced(Vouchers, "issue", lambda *_: UNSET)]),
    # Recovery finds a repository by its ID, because another repository may have taken over its
    # name.
    "recovery-by-id": Fix(
        60, [rewritten(RecoveryService, "_find", ("name.key if by_id else ", ""))]
    ),
    # Doctor's advice identifies a repository by its ID.
    "advice-by-id": Fix(
        60, [rewritten(survey, "recover_command", ("--id {stored.id}", "{stored.name}"))]
    ),
    # Recovery covers repositories in every state, not only live ones.
    "every-state": Fix(
        0,
        [
            rewritten(
                survey.Survey,
                "stranded",
                ("if not each.has_majority", "if each.state == 'live' and not each.has_majority"),
            )
        ],
    ),
}
