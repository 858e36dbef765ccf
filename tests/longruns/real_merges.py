"""``python -m tests.longruns.real_merges REPOSITORY [--merges 200]``: replays the latest merges of
a real history as pull requests on one node.

Each merge's first parent becomes a protected branch, and its second parent is proposed, approved
and merged. ``git merge`` in a work tree is the judge: the node must land the same tree, or report
the same conflict and leave the branch alone. If the approval does not cover the result, the branch
is updated and approved again. At most one merge in a hundred may need that.
"""

import argparse
import asyncio
import logging
import sys
from collections import Counter
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

import structlog

from tests.support.github import WEB
from tests.support.in_process.clone import Clone
from tests.support.pulls import team

CONFLICTS_NAMED = 10
"""How many files a refusal must name."""
APPROVED_TWICE = "needed a second approval"
APPROVED_TWICE_SHARE_MAX = 0.01


class Merge(NamedTuple):
    commit: str
    base: str
    head: str


class Expected(NamedTuple):
    tree: str
    """It is empty if there is a conflict."""
    conflicts: list[str]


def main():
    parser = argparse.ArgumentParser(
        prog="python -m tests.longruns.real_merges",
        description="Replays a history's merges as pull requests, and compares them with git's.",
    )
    parser.add_argument("repository", help="A path, bundle or URL with a SHA-1 history.")
    parser.add_argument("--branch", default="HEAD", help="The branch whose merges are replayed.")
    parser.add_argument("--merges", type=int, default=200, help="How many merges to replay.")
    parser.add_argument("--skip", type=int, default=0, help="How many of the latest to leave out.")
    options = parser.parse_args()
    path = Path(options.repository)
    source = str(path.resolve()) if path.exists() else options.repository
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.ERROR))

    with TemporaryDirectory(prefix="gitquorum-merges-") as folder:
        clone = Clone(Path(folder, "clone"))
        clone.git("fetch", "--quiet", "--no-tags", "--", source, options.branch)
        merges = latest_merges(clone, "FETCH_HEAD", options.merges, options.skip)
        if len(merges) < options.merges:
            parser.error(f"the history has only {len(merges)} such merges: lower --merges")
        counts = asyncio.run(replay(Path(folder), clone, merges))
    for outcome, count in counts.most_common():
        sys.stdout.write(f"{count:6} {outcome}\n")
    wrong = counts["wrong"]
    twice = counts[APPROVED_TWICE]
    sys.stdout.write(f"{len(merges)} merges replayed, {wrong} wrong, {twice} {APPROVED_TWICE}\n")
    return 1 if wrong or twice > APPROVED_TWICE_SHARE_MAX * len(merges) else 0


def latest_merges(clone, tip, count, skip=0):
    words = ("rev-list", "--parents", "--min-parents=2", "--max-parents=2")
    listed = clone.git(*words, f"--max-count={count}", f"--skip={skip}", tip)
    return [Merge(*line.split()) for line in listed.splitlines()]


async def replay(folder, clone, merges):
    """Returns how often each outcome has occurred."""
    counts = Counter()
    async with team(folder) as t:
        tips = {}
        for merge in merges:
            tips[f"base/{merge.commit}"] = merge.base
            tips[f"head/{merge.commit}"] = merge.head
        refusal = await clone.push(t.bob, tips, {})
        assert not refusal, refusal
        await t.site.edit({WEB: {"protect": {"refs/heads/base/*": {"approvals": 1}}}})

        for number, merge in enumerate(merges, 1):
            try:
                outcomes = await _replay_one(t, clone, merge)
            except AssertionError as error:
                sys.stderr.write(f"{merge.commit}: {error}\n")
                outcomes = ["wrong"]
            counts.update(outcomes)
            sys.stderr.write(f"{number}/{len(merges)} {merge.commit}: {'; '.join(outcomes)}\n")
    return counts


async def _replay_one(t, clone, merge):
    base = f"base/{merge.commit}"
    head = f"head/{merge.commit}"
    forks = clone.merge_bases(merge.base, merge.head)
    if not forks or merge.head in forks:
        await t.bob("POST", "pulls", {"title": "Nothing", "head": head, "base": base}, 422)
        return ["refused, as git finds nothing to merge or no common history"]

    expected = _merged_by_git(clone, merge)
    number = await t.open(head, base)
    await t.review(number)
    if not expected.tree:
        await _check_conflict(t, number, expected.conflicts)
        assert await t.tip(base) == merge.base, "a refused merge has moved the base"
        return ["conflicts reported"]

    outcomes = ["trees equal to git's"]
    landed_head = merge.head
    if not await _merges_at_once(t, number):
        outcomes.append(APPROVED_TWICE)
        await t.bob("PUT", f"pulls/{number}/update-branch", {})
        landed_head = await t.tip(head)
        await t.land(number)

    landed = await t.ada.get(f"git/commits/{await t.tip(base)}")
    assert landed["tree"]["sha"] == expected.tree, f"git's tree is {expected.tree}"
    assert [each["sha"] for each in landed["parents"]] == [merge.base, landed_head]
    if merge.base not in forks:
        outcomes.append("of those trees, from diverged branches")
    if expected.tree == clone.tree(merge.commit):
        outcomes.append("of those trees, also equal to the history's")
    return outcomes


async def _merges_at_once(t, number):
    """Returns ``False`` if an approval is all that the pull request lacks."""
    unmet = (await t.bob.get(f"pulls/{number}"))["unmet_requirements"]
    if [each["kind"] for each in unmet] == ["approvals"]:
        sys.stderr.write(f"{(await t.merge(number, status=405))['message']}\n")
        return False
    await t.merge(number)
    return True


def _merged_by_git(clone, merge):
    clone.git("checkout", "--quiet", "--force", "--detach", merge.base)
    done = clone.run("merge", "--no-commit", "--no-ff", merge.head, exit_codes=(0, 1))
    if not done.returncode:
        return Expected(clone.git("write-tree"), [])
    unmerged = clone.git("diff", "--name-only", "--diff-filter=U", "-z")
    # Git names a file that it has moved aside after the side that it came from.
    return Expected("", [path.partition("~")[0] for path in unmerged.split("\0") if path])


async def _check_conflict(t, number, paths):
    shown = await t.rita.get(f"pulls/{number}")
    assert (shown["mergeable"], shown["mergeable_state"]) == (False, "dirty"), "git has a conflict"
    refusal = (await t.merge(number, status=405))["message"]
    missing = [path for path in paths[:CONFLICTS_NAMED] if path not in refusal]
    assert not missing, f"the refusal does not name {missing}: {refusal}"


if __name__ == "__main__":
    sys.exit(main())
