"""Checks the marks of viewed files. People press the buttons of the Files tab.

- A mark holds while the file's change is the same: the viewed diff, applied to the present merge
  base, gives the present file.
- Nobody else gets it.
- It follows a renamed account.

These steps have their own random numbers, so they do not change which other steps a seed takes.
"""

import random
from typing import NamedTuple

from tests.stateful.pulls.oracle import require
from tests.support.github import WEB
from tests.support.page_forms import visit

SHARE = 0.15
"""How often one of these steps follows another step."""


class Viewed(NamedTuple):
    fork: str
    head: str
    files: frozenset
    """The old and the new path of each file."""


class ViewedFiles:
    def __init__(self, scenario, seed):
        self.s = scenario
        self.random = random.Random(f"viewed {seed}")
        self.viewed = {}
        """What each person has viewed, by request and person."""

    async def take_a_step(self):
        s = self.s
        request = s.request
        if (
            not (request and request.state == "open" and all(s.tips))
            or self.random.random() >= SHARE
        ):
            return
        people = {name: each for name, each in s.people.items() if not each.is_disabled}
        returning = [name for name, each in people.items() if (request, each) in self.viewed]
        name = self.random.choice(
            returning if returning and self.random.random() < 0.7 else list(people)
        )
        forks = s.git.merge_bases(*s.tips)
        if forks:
            await self._press_one(name, forks[0], s.tips[1])

    async def _press_one(self, name, fork, head):
        s = self.s
        person = s.people[name]
        files = self._files(fork, head)
        # With ``start``, the node does not note that the person has read the diff.
        address = f"/{WEB}/pull/{s.request.number}/files?fork={fork}&head={head}&start=1"
        page = await visit(s.team, name, address)
        shown = _marked(page, files)
        self._check(self.viewed.get((s.request, person)), fork, head, shown)
        if not files:
            return

        index = self.random.randrange(len(files))
        s.trace.append(f"  {person.login} presses Viewed for {files[index]}")
        after = _marked(await page.press("Viewed", index), files)
        require(after == shown ^ {files[index]}, f"the marks have become {after}")
        s.counts["viewed: written"] += 1
        self.viewed[s.request, person] = Viewed(fork, head, frozenset(after))

    def _check(self, earlier, fork, head, shown):
        if earlier is None or (earlier.fork, earlier.head) == (fork, head):
            require(shown == (earlier.files if earlier else set()), f"the marks are {shown}")
            return
        git = self.s.git
        require(shown <= earlier.files, f"{shown} are marked, but only {earlier.files} were viewed")
        tree = git.applied(earlier.fork, earlier.head, fork)
        if tree is None:
            return
        replayed, present = git.files(tree), git.files(head)
        same = {
            file for file in earlier.files if all(replayed.get(p) == present.get(p) for p in file)
        }
        expected = same.intersection(self._files(fork, head))
        require(shown == expected, f"the marks are {expected}, not {shown}")
        self.s.counts["viewed: kept after a push"] += len(expected)
        self.s.counts["viewed: ended by a push"] += len(earlier.files - expected)

    def _files(self, fork, head):
        lines = self.s.git.git("diff-tree", "-r", "-M", "--name-status", fork, head).splitlines()
        return [(paths[0], paths[-1]) for _, *paths in (line.split("\t") for line in lines)]


def _marked(page, files):
    buttons = [each for each in page.controls if each["label"] == "Viewed"]
    pairs = zip(files, buttons, strict=True)
    return {file for file, button in pairs if button["aria-pressed"] == "true"}
