"""A worker merges as ``git merge`` does, with each version of git that this machine has."""

import os
import shutil
from pathlib import Path

import pytest

from node.records.pulls.commits import CommitOptions, Diff, Identity
from node.service.workers.git import OUTPUT_BYTES_MAX, Git, TooMuch
from node.service.workers.objects import attributes
from node.service.workers.objects.scratch import scratch
from node.service.workers.pulls import operations
from node.service.workers.pulls.jobs import PullJob
from tests.support.in_process.clone import Clone
from tests.support.pulls import team, text

CURRENT_GIT = Path(__file__).parents[4] / ".venv/git/bin/git"

BOB = Identity("bob", "bob@example.org")
APART = ({"a/b/text": text(l1="ours")}, {"a/b/text": text(l30="theirs")})
TOGETHER = ({"a/b/text": text(l1="ours")}, {"a/b/text": text(l1="theirs")})
MOVED = {"a/b/text": None, "c/text": text(l1="ours")}


@pytest.fixture(params=["system", "current"], autouse=True)
def _version(request, monkeypatch):
    if request.param == "current":
        if not CURRENT_GIT.exists():
            pytest.skip("needs the git that make test-slow installs")
        monkeypatch.setenv("PATH", f"{CURRENT_GIT.parent}{os.pathsep}{os.environ['PATH']}")


class History:
    """Two commits with one parent, in a work tree and in a bare repository."""

    def __init__(self, folder, common, ours, theirs):
        self.clone = Clone(folder / "clone")
        fork = self._commit({"a/b/text": text(), **common})
        self.theirs = self._commit(theirs)
        self.clone.git("checkout", "--quiet", "--detach", fork)
        self.ours = self._commit(ours)
        self.clone.git("repack", "-adq")
        self.bare = folder / "bare.git"
        shutil.copytree(self.clone.folder / ".git", self.bare)
        self.clone.git("config", "--file", str(self.bare / "config"), "core.bare", "true")

    def _commit(self, files):
        for name, content in files.items():
            path = self.clone.folder / name
            path.parent.mkdir(parents=True, exist_ok=True)
            if content is None:
                path.unlink()
            elif isinstance(content, Path):
                path.symlink_to(content)
            else:
                path.write_text(content)
        self.clone.git("add", "--all")
        self.clone.git("commit", "--quiet", "--message=A change")
        return self.clone.git("rev-parse", "HEAD")

    def by_git(self):
        done = self.clone.run("merge", "--no-edit", self.theirs, exit_codes=(0, 1))
        return "" if done.returncode else self.clone.tree("HEAD")

    def by_worker(self):
        with scratch(Git(str(self.bare)), str(self.bare)) as objects:
            return objects.merge(self.ours, self.theirs).tree

    def applied_by_worker(self):
        trees = map(self.clone.tree, (self.ours, f"{self.ours}^", self.theirs))
        with scratch(Git(str(self.bare)), str(self.bare)) as objects:
            return objects.apply(*trees).tree


CASES = {
    "no attributes": ({}, *APART, True),
    "binary": ({".gitattributes": "text binary"}, *APART, False),
    "-merge": ({".gitattributes": "a/** -merge"}, *APART, False),
    "a macro": ({".gitattributes": "[attr]lock merge=binary\ntext lock"}, *APART, False),
    "union": ({".gitattributes": "text merge=union"}, *TOGETHER, True),
    "an unknown driver, apart": ({".gitattributes": "text merge=ours"}, *APART, True),
    "an unknown driver, together": ({".gitattributes": "text merge=ours"}, *TOGETHER, False),
    "nested": ({"a/.gitattributes": "b/text binary"}, *APART, False),
    "the nearest file wins": (
        {".gitattributes": "* binary", "a/b/.gitattributes": "text merge"},
        *APART,
        True,
    ),
    "another folder's": ({"c/.gitattributes": "* binary"}, *APART, True),
    "a link": ({".gitattributes": Path("text binary")}, *APART, True),
    "added by ours": ({}, APART[0] | {".gitattributes": "text binary"}, APART[1], False),
    "added by theirs": ({}, TOGETHER[0], TOGETHER[1] | {".gitattributes": "* merge=union"}, False),
    "removed by theirs": (
        {".gitattributes": "text binary"},
        APART[0],
        APART[1] | {".gitattributes": None},
        False,
    ),
    "a renamed file": ({}, MOVED, APART[1], True),
    "renamed by ours": ({}, MOVED | {"c/.gitattributes": "* binary"}, APART[1], False),
    "renamed by theirs": ({"c/.gitattributes": "* binary"}, APART[1], MOVED, False),
    "a new file in a renamed folder": ({}, MOVED, {"a/b/new": "new\n"}, False),
}


@pytest.mark.parametrize(("common", "ours", "theirs", "is_clean"), CASES.values(), ids=CASES)
def test_the_result_is_that_of_git_merge(tmp_path, common, ours, theirs, is_clean):
    history = History(tmp_path, common, ours, theirs)
    expected = history.by_git()
    assert bool(expected) == is_clean
    assert history.by_worker() == expected
    assert history.applied_by_worker() == expected


def test_no_file_of_the_nodes_copy_changes_the_result(tmp_path):
    history = History(tmp_path, {}, MOVED, APART[1])
    (history.bare / "info").mkdir(exist_ok=True)
    (history.bare / "info/attributes").write_text("* binary\n")
    with (history.bare / "config").open("a") as config:
        config.write("[merge]\ndefault = binary\nrenames = false\n")
    assert history.by_worker() == history.by_git() != ""


@pytest.mark.parametrize("limit", ["FOLDERS_MAX", "BYTES_MAX"])
def test_a_merge_is_refused_if_its_attributes_exceed_a_limit(tmp_path, monkeypatch, limit):
    history = History(tmp_path, {".gitattributes": "text binary"}, *APART)
    monkeypatch.setattr(attributes, limit, 1)
    with pytest.raises(TooMuch):
        history.by_worker()


def test_a_reader_answers_nothing_after_an_object_that_is_too_large(tmp_path):
    history = History(tmp_path, {"large": "x" * (OUTPUT_BYTES_MAX + 1)}, *APART)
    with Git(str(history.bare)).reader() as reader:
        for name in (f"{history.ours}:large", history.ours):
            with pytest.raises(TooMuch):
                reader.contents(name)


def test_a_result_that_is_too_large_is_an_obstacle_with_a_remedy(tmp_path, monkeypatch):
    monkeypatch.setattr("node.service.workers.pulls.merges.PACK_BYTES_MAX", 1)
    history = History(tmp_path, {}, *APART)
    job = PullJob(
        folder=str(history.bare),
        copy=(),
        rev=history.theirs,
        oid=history.theirs,
        operation="merge",
        base=history.ours,
        options=CommitOptions("merge", BOB, BOB, "Merge", None),
    )
    landing = operations.run(Git(job.folder), job).landing
    assert not landing.commit
    assert "merge the base into the branch with git" in landing.obstacle


def test_an_approved_merge_starts_at_most_eight_processes(tmp_path, monkeypatch):
    history = History(tmp_path, {}, *APART)
    folder = str(history.bare)
    approved = Diff(history.clone.git("rev-parse", f"{history.ours}^"), history.theirs)
    job = PullJob(
        folder=folder,
        copy=(),
        rev=history.theirs,
        oid=history.theirs,
        operation="merge",
        base=history.ours,
        diffs=(approved,),
        options=CommitOptions("merge", BOB, BOB, "Merge", None),
    )
    started = []
    start = Git._start

    def counted(git, words, *rest):
        started.append(words[0])
        return start(git, words, *rest)

    monkeypatch.setattr(Git, "_start", counted)
    landing = operations.run(Git(folder), job).landing
    assert landing.commit
    assert landing.assessment.equal == (approved,)
    assert len(started) <= 8, started


@pytest.mark.long
@pytest.mark.parametrize("method", ["merge", "squash", "rebase"])
async def test_a_pull_request_is_merged_with_the_attributes_of_its_base(tmp_path, method):
    async with team(tmp_path) as t:
        await t.branch("develop")
        await t.write("develop", ".gitattributes", "text merge=union -diff\n")
        number = await t.propose("topic", "text", text(l1="theirs"), base="develop")
        await t.write("develop", "text", text(l1="ours"))
        await t.land(number, method)
        (landed,) = (await t.ada.get("commits/develop"))["files"]
        assert landed["patch"].splitlines()[1:3] == [" ours", "+theirs"]
