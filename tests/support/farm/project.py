"""One repository of the farm, and its developers, whose branches come and go.

``main`` only moves forward, and any other branch is created, rebased and deleted at most once. So a
push can be repeated, and one with an unknown outcome cannot make the next one fail.
"""

import time
from collections import deque
from math import inf
from threading import Lock

from tests.support.farm.pulls import Pulls

MAIN = "refs/heads/main"
OPEN_BRANCHES = 3
FILES = 20


class Project:
    def __init__(self, name, folder, client):
        self.name = name
        self.turn = Lock()
        """Held from the making of a commit until the end of its push."""
        self.built = deque()
        """The branches whose job has ended, oldest first."""
        self.pulls = Pulls(self, client)
        self._folder = folder
        self._client = client
        self._main = []
        """The commits of ``main``, oldest first, whether or not their push was acknowledged."""
        self._acknowledged = []
        self._closed = {}
        """For each branch that is being closed, the commit that replaces it."""
        client.git(folder.parent, "init", "--quiet", "--bare", folder.name)

    def next_updates(self, number, chance):
        """Opens a branch, or squashes the oldest one into ``main``.
        Returns the new value of each ref, which is empty for a deletion."""
        commit = self._commit(number, chance)
        if self._main and len(self.built) < OPEN_BRANCHES:
            return {f"refs/heads/topic/{number}": commit}
        self._main.append(commit)
        if not self.built:
            return {MAIN: commit}
        branch = self.built.popleft()
        self._closed[branch] = commit
        return {MAIN: commit, branch: ""}

    def push(self, url, updates):
        refspecs = [f"{'+' * (ref != MAIN)}{commit}:{ref}" for ref, commit in updates.items()]
        self._client.git(self._folder, "push", "--quiet", f"{url}/{self.name}.git", *refspecs)
        self._acknowledged.append((time.monotonic(), updates))

    def refs(self, client, url):
        listing = client.git(self._folder, "ls-remote", "--heads", f"{url}/{self.name}.git")
        return {ref: commit for commit, ref in map(str.split, listing.splitlines())}

    def losses(self, shown, before=inf):
        """Compares refs with the pushes that were acknowledged before the given time."""
        expected = {}
        for acknowledged_at, updates in self._acknowledged.copy():
            if acknowledged_at < before:
                expected |= updates
        for ref, commit in expected.items():
            allowed = self._main[self._main.index(commit) :] if ref == MAIN else [commit]
            if ref in self._closed:
                allowed += [self._closed[ref], ""] if commit else []
            if shown.get(ref, "") not in allowed:
                yield f"{self.name} has {ref} at {shown.get(ref)}, after a push of {commit or None}"

    def _commit(self, number, chance):
        content = chance.randbytes(200).hex()
        lines = [
            "commit refs/work",
            "mark :1",
            f"committer Ada <ada@example.org> {1_700_000_000 + number} +0000",
            "data 0",
            *(f"from {parent}" for parent in self._main[-1:]),
            f"M 644 inline file-{chance.randrange(FILES)}",
            f"data {len(content)}",
            content,
            "",
            "get-mark :1\n",
        ]
        command = ("fast-import", "--quiet", "--force")
        return self._client.git(self._folder, *command, stdin="\n".join(lines)).strip()
