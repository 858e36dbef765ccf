"""The planted bugs for short outages, thin links and lean promises (C5, C16, V1)."""

from node.protocol.consensus.acceptor import AcceptorRecord
from node.protocol.consensus.activity import Activity
from node.protocol.consensus.batch import Pending
from node.protocol.consensus.voter import Voter
from tests.simulation.planted.planting import Mutation, replaced, rewritten

NETWORKS = (
    Mutation(
        "unknown_after_a_short_outage",
        "C5",
        "a client whose change is in doubt waits for the end of a short outage",
        (rewritten(Pending, "unknown_at", ("timing.doubt_s", "timing.abort_s")),),
        profile="outages",
    ),
    Mutation(
        "resend_storm",
        "C16",
        "a request is not sent again while it may be in transit",
        (replaced(Activity, "on_sent", lambda *_: 0.0),),
        profile="thin",
    ),
    Mutation(
        "transit_is_silence",
        "C16",
        "the voters count as working while a proposal may be in transit",
        (rewritten(Activity, "begin", ("self._transit_s + extra_s", "extra_s")),),
        profile="thin",
    ),
    Mutation(
        "large_promise_is_silent",
        "C16",
        "a voter sends keepalives while its promise may be in transit",
        (replaced(Voter, "_watch_promise", lambda *_: None),),
        scenario="large change that its finisher lacks",
    ),
    Mutation(
        "promise_omits_a_doubt",
        "V1",
        "a promise omits only a record that a later version has settled",
        (rewritten(AcceptorRecord, "unsettled", ("version < self", "version <= self")),),
        profile="takeover",
    ),
)
