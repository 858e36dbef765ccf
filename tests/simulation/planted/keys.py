"""The planted bugs for the checks that a coordinator completes: idempotency keys (D6) and locks
(L11)."""

from node.protocol.consensus import batch
from node.protocol.consensus.coordinator import Coordinator
from node.protocol.consensus.recent_keys import RecentKeys
from tests.simulation.planted.planting import Mutation, replaced, rewritten

KEYS = (
    Mutation(
        "key_checked_only_on_arrival",
        "D6",
        "the coordinator rejects a request whose key was committed after its search",
        (replaced(RecentKeys, "after", lambda keys, _: keys),),
        scenario="late copy",
    ),
    Mutation(
        "keys_of_pushes_ignored",
        "D6",
        "the coordinator remembers the keys of pushes from git too",
        (rewritten(RecentKeys, "after", ("if request.key", 'if " " not in (request.key or " ")')),),
        scenario="late copy",
    ),
    Mutation(
        "locks_checked_only_on_arrival",
        "L11",
        "the coordinator rejects a push that was checked against other locks",
        (rewritten(batch, "_fit", (".is_outdated_by(register.locks)", " is False")),),
        scenario="missed lock",
    ),
    Mutation(
        "forgotten_keys_count_as_unused",
        "D6",
        "the coordinator rejects a request whose search is older than its own memory",
        (rewritten(RecentKeys, "outdate", ("searched_to < self.since", "False")),),
        scenario="late copy after a snapshot",
    ),
    Mutation(
        "skipped_keys_count_as_unused",
        "D6",
        "a snapshot ends the coordinator's memory of keys",
        (
            rewritten(
                Coordinator,
                "_on_committed",
                ("RecentKeys(event.change.base.version)", "self.keys"),
            ),
        ),
        scenario="late copy after a snapshot",
    ),
)
