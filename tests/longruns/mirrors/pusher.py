"""Makes random pushes with stock git, and repeats each until a node acknowledges it.

A lease cannot stop a dead sender's late write if the ref has returned to its old value
(``node/service/delivery/mirrors/delivery.py``). So no value or name is used twice, and only the
oldest refs are deleted.
"""

import random
from collections import Counter, deque
from itertools import count

from tests.longruns.mirrors.project import Project
from tests.longruns.mirrors.site import PATIENCE_S
from tests.support.waiting import wait

KINDS = {
    "commit": 7,
    "topic": 3,
    "force": 3,
    "branch": 2,
    "tag": 2,
    "branch deletion": 2,
    "tag deletion": 1,
    "large file": 1,
}
"""How often each kind of push comes in a round. A round is shuffled."""
SPARE_REFS = 8
FIRST_FILES = 5


class Pusher:
    def __init__(self, project: Project, seed: int, file_bytes: int) -> None:
        self.done = Counter[str]()
        self._project = project
        self._work = project.work
        self._chance = random.Random(seed)
        self._file_bytes = file_bytes
        self._numbers = count()
        self._round: list[str] = []
        self._branches = deque[str]()
        self._tags = deque[str]()

    def begin(self) -> None:
        """Adds large files, branches and tags to the history, and pushes all of it."""
        for number in range(FIRST_FILES):
            self._work.add(f"{number % 3}.psd", self._file_bytes)
        for _ in range(SPARE_REFS):
            self._new_branch()
            self._new_tag()
        self._work.git("push", "origin", "main")
        self._work.git("push", "origin", "refs/heads/*:refs/heads/*", "refs/tags/*:refs/tags/*")

    def push(self) -> None:
        if not self._round:
            self._round = self._chance.sample(
                list(KINDS), sum(KINDS.values()), counts=KINDS.values()
            )
        self.push_one(self._round.pop())

    def push_one(self, kind: str) -> None:
        ref = self._change(kind)
        refspec = f":{ref}" if kind.endswith("deletion") else f"+{ref}:{ref}"
        # The hook of git-lfs would take longer than the push.
        options = () if kind == "large file" else ("--no-verify",)
        project = self._project

        def is_acknowledged() -> bool:
            node = self._chance.choice(project.world.here.running())
            self._work.git("remote", "set-url", "origin", f"{node.url}/{project.name}.git")
            return not self._work.git("push", *options, "origin", refspec, ok=False).code

        wait(is_acknowledged, PATIENCE_S, f"a node accepts the push of {refspec}", 0.3)
        self.done[kind] += 1

    def _change(self, kind: str) -> str:
        """Changes a ref in the working copy, and returns its name."""
        match kind:
            case "commit":
                self._work.add()
            case "large file":
                self._work.add(f"{self._chance.randrange(5)}.psd", self._file_bytes)
            case "topic" | "force":
                branch = self._chance.choice(self._branches)
                return self._commit(branch, branch if kind == "topic" else f"{branch}~")
            case "branch":
                return self._new_branch()
            case "tag":
                return self._new_tag()
            case "branch deletion" | "tag deletion":
                ref = (self._tags if kind == "tag deletion" else self._branches).popleft()
                self._work.git("update-ref", "-d", ref)
                return ref
        return "refs/heads/main"

    def _new_branch(self) -> str:
        self._branches.append(f"refs/heads/topic/{next(self._numbers)}")
        return self._commit(self._branches[-1], "main")

    def _new_tag(self) -> str:
        number = next(self._numbers)
        annotation = ("--message", "A release") if self._chance.randrange(2) else ()
        self._work.git("tag", *annotation, f"build-{number}")
        self._tags.append(f"refs/tags/build-{number}")
        return self._tags[-1]

    def _commit(self, branch: str, parent: str) -> str:
        message = f"Change {next(self._numbers)}"
        made = self._work.git("commit-tree", "-p", parent, "-m", message, "main^{tree}")
        self._work.git("update-ref", branch, made.out.strip())
        return branch
