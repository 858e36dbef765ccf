"""Released nodes and commands compare these sentences, and old journals hold them, so they must never change."""

import pytest

from node.protocol.model.reasons import Reason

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
UNRESTORED this node has rejoined, and has not restored the repository yet; try again, or ask another node
PARTLY_CHECKED a/b has been checked only for repositories up to a/b; repeat the request at once to check the others
ADDED it has been added to the cluster
EMPTIED its data directory is empty, but it was a member of cluster a/b
RESET it was reset, or no longer knows which cluster it belongs to
HOME_UNREACHABLE home is not reachable
VOTERS_UNREACHABLE none of its voters answers
SECRET_UNREADABLE hook.key cannot decrypt the hook's secret: restore the old hook.key, or set the secret again"""


def test_each_reason_keeps_its_released_sentence_and_is_recognized_by_it():
    assert [f"{each.name} {each.sentence('a/b', 'a/b')}" for each in Reason] == RELEASED.splitlines()
    assert all(Reason.of(each.sentence("a/b", "c", note=" (and why)")) is each for each in Reason)


@pytest.mark.parametrize("text", ["", "cannot create 'refs/heads/a/b': 'refs/heads/a' exists", "no: repository does not exist"])
def test_a_sentence_that_only_resembles_or_quotes_a_reason_has_no_code(text):
    assert Reason.of(text) is None
