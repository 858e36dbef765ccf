"""The planted bugs for bounded reads (B1–B5)."""

from node.protocol.reads.barrier import Barrier
from node.protocol.reads.staleness import Confirmation, Instant
from tests.simulation.planted.planting import Mutation, replaced, rewritten
from tests.simulation.scenarios.bounded import BoundedReader
from tests.simulation.scenarios.reader import Reader
from tests.simulation.schedule import Schedule


def _bug(name, rule, removes, *patches):
    return Mutation(name, rule, removes, patches, profile="regions")


REGIONS = (
    _bug(
        "age_counts_from_the_answer",
        "B1",
        "the age counts from the question",
        rewritten(BoundedReader, "read", ("renew(asked_at)", "renew(self.instant())")),
    ),
    _bug(
        "age_by_the_boot_clock",
        "B2",
        "the wall clock covers a suspended machine",
        replaced(Instant, "since", lambda now, earlier: now.boot_s - earlier.boot_s),
    ),
    _bug(
        "age_by_the_wall_clock",
        "B2",
        "the boot clock covers a wall clock that is set back",
        replaced(Instant, "since", lambda now, earlier: max(0.0, now.wall_s - earlier.wall_s)),
    ),
    _bug(
        "replaced_voters_confirm",
        "B3",
        "only the voters in force confirm a copy",
        rewritten(Reader, "_answered", ("status.voters == question.voters.digest", "True")),
        replaced(Barrier, "holds", lambda *_: True),
    ),
    _bug(
        "bound_ignored",
        "B4",
        "a copy that is too old is confirmed again",
        rewritten(Confirmation, "within", ("age_s <= max_age_s", "age_s < inf")),
    ),
    _bug(
        "summary_confirms",
        "B5",
        "only a whole read renews the age",
        rewritten(
            Schedule,
            "_gossip",
            (
                "self._learn_of_others(self._any())",
                (
                    "node = self.sim.nodes[self._any()]; "
                    "node.open and node.bounded.confirmation.renew(node.bounded.instant())"
                ),
            ),
        ),
    ),
)
