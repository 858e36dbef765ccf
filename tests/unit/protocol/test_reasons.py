"""Programs decide by a reason's code.
Old journals hold its sentence, so neither changes."""

from dataclasses import replace

import msgspec
import pytest

from node.protocol.consensus.outcome import Outcome, OutcomeKind, Shortfall, VoterReport
from node.protocol.model.reasons import Reason, received
from node.protocol.model.released_text import RejoinFlag, shows_disk_fault
from node.protocol.unset import UNSET

RELEASED = """\
NO_VOTER this node is no voter of the repository; a voter can take the write
SUPERSEDED this node has not caught up with the repository's last handover
REPOSITORY_ABSENT repository does not exist
REPOSITORY_EXISTS a/b exists
GC_BEGAN a sweep of the repository has begun meanwhile: try again
RELABELED the repository was renamed, deleted or undeleted meanwhile: try again
REF_ABSENT reference does not exist
REF_EXISTS reference already exists, fetch first (it is at a/b)
REF_MOVED fetch first
HEAD_MOVED it has just become the default branch: push again
OBJECTS_MISSING missing necessary objects
UNRESTORED this node has rejoined, and has not restored the repository yet; \
try again, or ask another node
PARTLY_CHECKED a/b has been checked only for repositories up to a/b; \
repeat the request at once to check the others
ADDED it has been added to the cluster
EMPTIED its data directory is empty, but it was a member of cluster a/b
RESET it was reset, or no longer knows which cluster it belongs to
HOME_UNREACHABLE home is not reachable
VOTERS_UNREACHABLE none of its voters answers
SECRET_UNREADABLE hook.key cannot decrypt the hook's secret: restore the old hook.key, \
or set the secret again"""

CODES = """\
no-quorum waited-too-long overloaded disk-full rights-unconfirmed transfer-failed no-voter \
superseded repository-absent repository-exists
gc-began relabeled search-outdated locks-changed
ref-absent ref-exists ref-moved head-moved objects-missing unrestored \
partly-checked added emptied reset
home-unreachable voters-unreachable secret-unreadable disk-failed permission-denied restoring \
no-member key-unknown certificate-out-of-date rejoining wrong-version unreachable \
python-replaced"""

MAIN = "refs/heads/main"
TOPIC = "refs/heads/topic"


def over_the_wire(outcome, **changes):
    sent = msgspec.to_builtins(outcome) | changes
    return msgspec.convert(
        {name: value for name, value in sent.items() if value is not UNSET}, Outcome
    )


def test_each_reason_keeps_its_code():
    assert [each.value for each in Reason] == CODES.split()


@pytest.mark.parametrize("line", RELEASED.splitlines())
def test_a_reason_keeps_its_released_sentence_and_is_recognized_by_it(line):
    name, _, released = line.partition(" ")
    reason = Reason[name]
    assert reason.sentence("a/b", "a/b") == released
    assert received(None, str(reason.sentence("a/b", "c", note=" (and why)"))) is reason


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("quorum not reached (1/2): node-2 no answer, node-3 refused: disk full", Reason.NO_QUORUM),
        (
            "quorum not reachable (1/2): node-2 unreachable, node-3 unreachable; nothing was sent",
            Reason.NO_QUORUM,
        ),
        (
            "waited too long for other changes of this repository; nothing was sent",
            Reason.WAITED_TOO_LONG,
        ),
        ("1024 requests are already waiting for this repository", Reason.OVERLOADED),
        ("disk full: 3 MiB are free, 512 MiB are needed (free_bytes_min)", Reason.DISK_FULL),
        ("", None),
        ("cannot create 'refs/heads/a/b': 'refs/heads/a' exists", None),
        ("no: repository does not exist", None),
    ],
)
def test_a_stored_text_has_a_reason_only_if_all_of_it_is_a_released_sentence(text, reason):
    assert received(None, text) is reason


def test_inside_a_process_the_code_decides_and_the_text_does_not():
    assert Outcome(OutcomeKind.REJECTED, "t", reason=str(Reason.GC_BEGAN.sentence())).code is None
    outcome = Outcome(OutcomeKind.REJECTED, "t", reason=Reason.GC_BEGAN.worded("any words"))
    assert outcome.code is replace(outcome, reason="any words, and more").code is Reason.GC_BEGAN
    assert outcome.with_reason("something else").code is None


def test_each_refused_ref_keeps_its_code_when_rejections_are_merged_and_sent():
    outcome = Outcome(
        OutcomeKind.REJECTED,
        "t",
        rejections=((MAIN, Reason.REF_MOVED.worded("new words")), ("x", "bad name")),
    )
    merged = over_the_wire(
        replace(
            outcome, rejections=((TOPIC, Reason.OBJECTS_MISSING.sentence()), *outcome.rejections)
        )
    )
    assert [merged.code_of(ref) for ref in (MAIN, TOPIC, "x")] == [
        Reason.REF_MOVED,
        Reason.OBJECTS_MISSING,
        None,
    ]


def test_the_code_of_a_later_node_is_tolerated():
    moved = Reason.REF_MOVED.sentence()
    outcome = Outcome(OutcomeKind.REJECTED, "t", reason=moved, rejections=((MAIN, moved),))
    later = over_the_wire(outcome, reason_code="not-invented-yet", ref_codes=[[MAIN, "nor-this"]])
    assert later.code is None
    assert later.code_of(MAIN) is None
    assert later.reason == "fetch first"


@pytest.mark.parametrize(
    ("facts", "words"),
    [
        (
            Shortfall(1, 2, ("a", "ba")),
            "quorum not reachable (1/2): a unreachable{}, ba unreachable; nothing was sent",
        ),
        (
            Shortfall(
                1,
                2,
                ("a",),
                (VoterReport("a", "no answer", "unreachable"), VoterReport("c", "refused", "why")),
            ),
            "quorum not reached (1/2): a no answer: unreachable{}, c refused: why",
        ),
        (Shortfall(1, 2, (), ()), "quorum not reached (1/2): nobody refused"),
    ],
)
def test_causes_are_added_from_the_facts_of_a_refusal_whatever_its_words(facts, words):
    outcome = Outcome(OutcomeKind.ABORTED, "t").with_reason(facts)
    assert outcome.reason == words.format("")
    reworded = over_the_wire(outcome, reason="any words")
    explained = reworded.with_causes({"a": "it is slow", "c": "it is slow"})
    assert explained.reason == words.format(" (it is slow)")
    assert explained.code is Reason.NO_QUORUM


def test_the_facts_of_a_refusal_do_not_outlive_its_reason():
    outcome = Outcome(OutcomeKind.ABORTED, "t").with_reason(Shortfall(1, 2, ("a",)))
    assert outcome.with_reason("withdrawn").with_causes({"a": "it is slow"}).reason == "withdrawn"


@pytest.mark.parametrize(
    ("problem", "code", "faults"),
    [
        ("Disk failed: I/O error. Try again, or ask another node.", "", [Reason.DISK_FAILED]),
        ("alarm on a/b: version 3 cannot be applied: disk full", "", [Reason.DISK_FULL]),
        ("alarm on a/b: permission denied: repos/disk full", "", [Reason.PERMISSION_DENIED]),
        ("acme/outreach: the copy is damaged", "", []),
        ("disk full", "disk-failed", [Reason.DISK_FAILED]),
    ],
)
def test_a_disk_fault_is_known_by_its_code_or_else_by_the_nodes_own_words(problem, code, faults):
    known = (Reason.DISK_FULL, Reason.DISK_FAILED, Reason.PERMISSION_DENIED)
    assert [each for each in known if shows_disk_fault(each, problem, code)] == faults


def test_a_torn_journal_is_marked_as_earlier_releases_mark_it():
    stored = "its file is damaged and was not made whole: a bad page"
    flag = RejoinFlag("a bad page", torn=True)
    assert flag.encode() == stored
    assert RejoinFlag.decode(stored) == flag
