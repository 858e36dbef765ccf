"""A worker reverts and copies changes as git does."""

import pytest

from node.records.pulls.picks import Original
from node.service.workers.pulls import picks
from tests.integration.service.workers.real_picks import by_git, by_worker, compare
from tests.support.in_process.clone import Clone
from tests.support.pulls import text

POINTER = "version https://git-lfs.github.com/spec/v1\noid sha256:{}\nsize 1\n"


class Repository(Clone):
    def commit(self, files, message="A change", onto="", author="Ada <ada@example.org>"):
        if onto:
            self.git("checkout", "--quiet", "--force", "--detach", onto)
        for name, content in files.items():
            if content is None:
                (self.folder / name).unlink()
            else:
                (self.folder / name).write_text(content)
        self.git("add", "--all")
        self.git("commit", "--quiet", "--allow-empty", f"--author={author}", "-m", message)
        return self.git("rev-parse", "HEAD")

    def pick(self, kind, commit, onto, start=""):
        """Also checks that git gives the same tree, or also conflicts."""
        self.git("repack", "-dq")  # a node has no loose objects
        original = Original(commit, start)
        picked = by_worker(self.folder / ".git", kind, original, onto)
        tree = self.tree(picked.applied.commit) if picked.applied else ""
        if not picked.is_empty:
            assert tree == by_git(self, kind, original, onto)
        return picked

    def show(self, picked, form, count=1):
        return self.git("log", f"-n{count}", f"--format={form}", picked.applied.commit)


@pytest.fixture
def repository(tmp_path):
    return Repository(tmp_path / "clone")


def test_a_revert_follows_a_rename_and_is_the_work_of_whoever_asks(repository):
    repository.commit({"old": text()})
    change = repository.commit({"old": text(l1="wrong")})
    tip = repository.commit({"old": None, "new": text(l1="wrong", l30="later")})
    picked = repository.pick("revert", change, tip)
    assert repository.show(picked, "%an %cn %P") == f"bob bob {tip}"
    message = f"The title\n\nThis reverts commit {change}.\n\nThe reason."
    assert repository.show(picked, "%B") == message


def test_a_copy_keeps_the_author_and_the_trailers(repository):
    root = repository.commit({"text": text()})
    change = repository.commit({"text": text(l1="fix")}, "Fix\n\nSigned-off-by: Ada <a@b>")
    stable = repository.commit({"other": "1"}, onto=root)
    picked = repository.pick("copy", change, stable)
    assert repository.show(picked, "%B") == repository.git("log", "-n1", "--format=%B")
    assert repository.show(picked, "%an %at") == repository.git("log", "-n1", "--format=%an %at")
    assert repository.show(picked, "%cn") == "bob"


def test_a_root_commit_is_compared_with_the_empty_tree(repository):
    root = repository.commit({"first": "1"})
    tip = repository.commit({"second": "2"})
    assert repository.pick("revert", root, tip).applied
    emptied = repository.pick("revert", root, root).applied.commit
    assert repository.git("ls-tree", emptied) == ""
    assert repository.pick("copy", root, emptied).applied


def test_a_merge_is_compared_with_its_first_parent_and_its_copy_credits_the_authors(repository):
    root = repository.commit({"text": text()})
    topic = repository.commit({"text": text(l1="topic")}, author="Rita <rita@example.org>")
    base = repository.commit({"other": "1"}, onto=root)
    repository.git("merge", "--quiet", "--no-edit", topic)
    merge = repository.git("rev-parse", "HEAD")
    reverted = repository.pick("revert", merge, merge)
    assert repository.tree(reverted.applied.commit) == repository.tree(base)
    copied = repository.pick("copy", merge, root)
    assert repository.show(copied, "%(trailers:key=Co-authored-by,valueonly)") == (
        "Rita <rita@example.org>"
    )


def test_a_rebase_is_reverted_at_once_and_copied_commit_by_commit(repository, monkeypatch):
    root = repository.commit({"text": text()})
    repository.commit({"text": text(l1="one")}, "One")
    last = repository.commit({"text": text(l1="two")}, "Two")
    stable = repository.commit({"other": "1"}, onto=root)
    reverted = repository.pick("revert", last, last, start=root)
    assert repository.show(reverted, "%P") == last
    assert repository.pick("revert", last, reverted.applied.commit, start=root).is_empty
    copied = repository.pick("copy", last, stable, start=root)
    assert repository.show(copied, "%s", count=2).split() == ["Two", "One"]
    assert repository.pick("copy", last, copied.applied.commit, start=root).is_empty

    monkeypatch.setattr(picks, "REBASED_MAX", 1)
    refused = by_worker(repository.folder / ".git", "copy", Original(last, root), stable)
    assert refused.obstacle == "The server copies at most 1 commits"


def test_an_earlier_pick_is_found_although_its_lines_have_changed_since(repository):
    repository.commit({"text": text()})
    change = repository.commit({"text": text(l1="wrong")})
    revert = repository.pick("revert", change, change).applied.commit
    tip = repository.commit({"text": text(l1="right")}, onto=revert)
    picked = repository.pick("revert", change, tip)
    assert picked.obstacle == "Merge conflict: text"
    assert picked.is_contained
    assert picked.earlier == revert


def test_a_large_file_gets_its_former_pointer_and_is_never_merged(repository):
    attributes = {".gitattributes": "*.bin merge=lfs -text\n"}
    repository.commit({**attributes, "a.bin": POINTER.format("1" * 64)})
    change = repository.commit({"a.bin": POINTER.format("2" * 64)})
    later = repository.commit({"a.bin": POINTER.format("3" * 64)})
    assert repository.pick("revert", change, change).applied
    assert repository.pick("revert", change, later).obstacle == "Merge conflict: a.bin"


def test_the_pack_has_no_file_that_the_repository_has(repository, monkeypatch):
    repository.commit({"large": "".join(f"{number**3}\n" for number in range(5000))})
    change = repository.commit({"large": None})
    assert len(repository.pick("revert", change, change).applied.pack) < 1000

    monkeypatch.setattr(picks, "PACK_BYTES_MAX", 10)
    refused = by_worker(repository.folder / ".git", "revert", Original(change), change)
    assert "of new objects" in refused.obstacle


@pytest.mark.long
def test_changes_of_a_long_history_give_the_trees_of_git(tmp_path):
    seen = compare(tmp_path, count=10, seed=1)
    assert seen["revert: same tree"]
    assert seen["copy: same tree"]
