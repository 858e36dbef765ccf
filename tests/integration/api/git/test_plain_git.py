"""Random pushes get the same answers from a cluster as from a plain bare repository."""

import asyncio
import os
from random import Random

from tests.support.cluster.harness import Work, git, refs_of
from tests.support.in_process.forwarding import forwarding_site
from tests.support.in_process.runtime import A, B, C

SEED = int(os.environ.get("GITQUORUM_TEST_SEED", "1"))
PUSHES = 60
NAME = "acme/app"
BRANCHES = tuple(f"refs/heads/{name}" for name in ("main", "topic", "fix", "fix/one", "fix/two"))
TAGS = ("refs/tags/v1", "refs/tags/v1/rc", "refs/tags/nightly")
REFS = (*BRANCHES, *TAGS, "refs/notes/commits")


def make_objects(work):
    """Returns four commits, of which the last is on a side branch, and an annotated tag and a
    tree."""
    commits = [work.commit() for _ in range(3)]
    work.git("checkout", "--quiet", "--detach", commits[0])
    commits.append(work.commit())
    work.git("tag", "-m", "A release", "annotated")
    return commits, [work.tip("annotated"), work.tip("HEAD^{tree}")]


def random_push(rng, commits, others, refs):
    """Returns the options and refspecs of a push to a repository that has ``refs``."""
    arguments = ["--atomic"] if rng.random() < 0.25 else []
    chosen = rng.sample(REFS, rng.choice((1, 1, 2, 3)))
    for ref in chosen:
        current = refs.get(ref, "")
        source = rng.choice([*commits, rng.choice(others), current, ""])
        if not (source or current) and conflicts(ref, [*refs, *chosen]):
            # Plain git cannot lock such a name, so it fails to delete the missing ref.
            source = rng.choice(commits)
        how = rng.choice(("plain", "force", "lease"))
        if how == "lease":
            expected = rng.choice((current, current, "", rng.choice(commits)))
            arguments.append(f"--force-with-lease={ref}:{expected}")
        arguments.append(f"+{source}:{ref}" if how == "force" else f"{source}:{ref}")
    return arguments


def conflicts(ref, refs):
    return any(ref.startswith(f"{each}/") or each.startswith(f"{ref}/") for each in refs)


def statuses(pushed):
    """Returns the porcelain lines, without the reasons that a server gives in its own words."""
    lines = (line for line in pushed.out.splitlines() if "\t" in line)
    return sorted(
        line.partition(" (")[0] if "[remote rejected]" in line else line for line in lines
    )


def compare(folder, urls):
    rng = Random(SEED)
    work = Work.init(folder / "work")
    commits, others = make_objects(work)
    plain = str(folder / "plain.git")
    git("init", "--quiet", "--bare", plain, cwd=folder)
    for remote in (plain, urls[0]):
        work.git("push", remote, "main")
    refs = refs_of(work.git("ls-remote", plain).out)
    flags = set()
    for number in range(PUSHES):
        arguments = random_push(rng, commits, others, refs)
        expected = work.git("push", "--porcelain", plain, *arguments, ok=False)
        actual = work.git("push", "--porcelain", rng.choice(urls), *arguments, ok=False)
        story = (
            f"seed {SEED}, push {number}: {arguments} onto {refs}\n{expected.said}\n{actual.said}"
        )
        refs = refs_of(work.git("ls-remote", plain).out)
        assert statuses(actual) == statuses(expected), story
        assert actual.code == expected.code, story
        assert refs_of(work.git("ls-remote", rng.choice(urls)).out) == refs, story
        flags.update(line[0] for line in statuses(expected))
    assert flags == set(" +-*=!")


async def test_random_pushes_are_answered_as_by_a_plain_repository(tmp_path):
    async with forwarding_site(tmp_path, (A, B, C), access="open") as site:
        await site.create(NAME)
        urls = [f"{site.url(node)}/{NAME}.git" for node in (A, B, C)]
        await asyncio.to_thread(compare, tmp_path, urls)
