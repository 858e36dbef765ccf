"""The import finds where a pull request's diff begins, and where its base was before the merge."""

import pytest

from node.cli.importing.pulls.commits import Commits
from node.cli.importing.pulls.model import GHOST, SourcePull, SourceReview
from node.cli.importing.source import Remote
from tests.support.cluster.harness import Work

LOST = "1" * 40


class Source:
    def __init__(self, folder):
        self.work = Work.init(folder / "source")
        self._copy = folder / "copy.git"
        self.fork = self.commit("root")
        self.work.git("checkout", "--quiet", "--detach")
        self.first = self.commit("one")
        self.head = self.commit("two")
        self.work.git("update-ref", "refs/pull/1/head", self.head)
        self.work.git("checkout", "--quiet", "main")

    def commit(self, name):
        (self.work.path / name).write_text(name)
        self.work.git("add", name)
        self.work.git("commit", "--quiet", "-m", name)
        return self.work.tip()

    def span(self, **fields):
        remote = Remote(str(self.work.path), quiet=True)
        remote.clone(self._copy)
        commits = Commits(remote, self._copy)
        commits.list_heads()
        usual = {"number": 1, "author": GHOST, "title": "", "body": "", "state": "merged"}
        usual |= {"created_ms": 0, "updated_ms": 0, "base": "main", "branch": "topic"}
        usual |= {"head_oid": self.head, "base_oid": self.fork}
        (span,) = commits.spans([SourcePull(**usual | fields)])
        return span


@pytest.fixture
def source(tmp_path):
    return Source(tmp_path)


@pytest.mark.parametrize("method", ["merge", "squash", "rebase", "fast-forward"])
def test_the_former_tip_of_the_base_is_found_for_each_method(source, method):
    git = source.work.git
    before = source.fork if method == "fast-forward" else source.commit("other")
    if method == "rebase":
        git("cherry-pick", source.first, source.head)
    elif method == "squash":
        git("merge", "--squash", source.head)
        git("commit", "-m", "Both")
    else:
        git("merge", "--no-edit", source.head)
    merge = source.work.tip()
    source.commit("later")

    span = source.span(merge_commit=merge)
    assert (span.base, span.merge) == (before, merge)
    assert span.forks == {source.head: source.fork}


def test_a_commit_long_after_the_real_merge_does_not_empty_the_diff(source):
    source.work.git("merge", source.head)
    span = source.span(merge_commit=source.commit("later"))
    assert span.forks == {source.head: source.fork}


def test_the_ref_has_the_head_although_the_branch_has_moved_on(source):
    assert source.span(state="closed", head_oid=source.commit("later")).head == source.head


def test_a_reviewed_commit_that_was_dropped_is_fetched_beside_one_that_is_lost(source):
    dropped = source.commit("dropped")
    source.work.git("reset", "--hard", source.fork)
    reviews = [
        SourceReview(id=1, author=GHOST, verdict="approved", body="", head=head, at_ms=0)
        for head in (dropped, LOST)
    ]
    span = source.span(state="closed", reviews=reviews)
    assert span.forks == {source.head: source.fork, dropped: source.fork}
