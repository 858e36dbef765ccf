"""Finds the last commit that changed each entry of a folder, in one history walk. The results match
``git log -1 -- PATH``.

The walk follows each entry to the first parent commit in which the entry is identical. If no such
parent exists, the current commit changed the entry. So the walk enters a merged branch only if that
branch changed an entry. Each worker caches its progress, so the next request resumes a walk that
ran out of time. After a push, the walk reads only the new commits.

Git passes over commits a hundred times as fast, if it has a commit-graph. So a long walk asks git
for the next commit that changed the folder, and in the end for each of the last few entries.
"""

import heapq
import re
import time
from collections.abc import Collection
from functools import lru_cache
from itertools import pairwise

from cachetools import FIFOCache

from node.protocol.model.object_format import OID_PATTERN, ObjectFormat
from node.service.workers.charsets import text_of
from node.service.workers.git import WORD_LENGTH_MAX, Git, ObjectReader, Unreadable, is_plain
from node.service.workers.git_output import Commit
from node.service.workers.html.job import PageJob

WALK_S = 3.5
"""The time for the walk of an anonymous caller."""
RESERVE_S = 0.6
"""The history walk stops this long before the page's deadline, to leave time for other work."""
SKIP_AFTER = 64
"""After following this many first parents in a row, the walk skips those that left the folder
unchanged. Most merged branches are shorter, and are not worth a git process."""
SINGLY_AFTER = 1000
SINGLY_MAX = 48
"""After ``SINGLY_AFTER`` commits, git searches for each entry if at most this many remain."""

_ENTRIES = {
    each: re.compile(rb"[^\0]+\0.{%d}" % each.oid_bytes, re.DOTALL) for each in ObjectFormat
}
_PARENT = re.compile(f"\nparent ({OID_PATTERN})".encode())
_TIME = re.compile(rb"\ncommitter [^>\n]*> (\d{1,19})")

_FOLDER = b""
"""A placeholder entry for the folder itself. All other entries are raw bytes from a tree object."""

_progress = FIFOCache[tuple[object, ...], dict[bytes, str]](128)
"""Caches the commit that the walk has reached for each folder entry.
The key identifies the folder and the starting commit."""


def last_commits(git: Git, job: PageJob, start: str, names: Collection[str]) -> dict[str, Commit]:
    """Maps each entry's name ("" for the folder itself) to its last commit.
    Omits the remaining entries if time runs out."""
    ends_at = time.monotonic() + min(git.budget.for_walk(WALK_S), git.budget.left_s - RESERVE_S)
    with git.budget.walking(), git.reader() as reader:
        walk = _Walk(git, reader, job, start, ends_at)
        entries = {}
        for entry in _ENTRIES[ObjectFormat.of(start)].findall(walk.tree):
            name = _name(entry)
            if name in names:
                entries[entry] = name
        entries[_FOLDER] = ""
        oids = walk.run(list(entries))

    if not job.path:  # the root folder always shows the tip commit, even an empty commit
        oids[_FOLDER] = start
    if not oids:
        return {}
    commits = {commit.oid: commit for commit in git.commits("--no-walk", *set(oids.values()))}
    return {entries[entry]: commits[oid] for entry, oid in oids.items()}


class _Walk:
    """Walks the history newest first, so that searches along different branches meet again at their
    common ancestor."""

    def __init__(
        self, git: Git, reader: ObjectReader, job: PageJob, start: str, ends_at: float
    ) -> None:
        self._git = git
        self._reader = reader
        self._start = start
        self._ends_at = ends_at
        self._folder = job.path
        self._steps = 0
        self._next_changes: dict[str, str] = {}
        """Maps a commit to the next one among its first parents that changed the folder."""
        self._depths: dict[str, int] = {}
        """How many first parents in a row the walk has read before each queued commit."""
        self._searched = {_FOLDER}
        self._path = f"{job.path}/".lstrip("/")
        self._key = job.folder, job.copy, job.path
        self._queue: list[tuple[int, str]] = []
        self._pending: dict[str, list[bytes]] = {}
        self._load = lru_cache(16)(self._read)
        _, _, self.tree = self._load(start)

    def run(self, entries: list[bytes]) -> dict[bytes, str]:
        found: dict[bytes, str] = {}
        self._move(entries, self._start)
        while self._queue and time.monotonic() < self._ends_at:
            self._steps += 1
            singly = self._searches_singly(len(entries) - len(found))
            _, oid = heapq.heappop(self._queue)
            candidates = self._pending.pop(oid)
            if singly:
                found |= self._search_singly(oid, candidates)
                candidates = [entry for entry in candidates if entry not in found]
            changed = self._changed_by(oid, candidates)
            found |= dict.fromkeys(changed, oid)

        reached = {entry: oid for oid, left in self._pending.items() for entry in left}
        _progress[*self._key, self._start] = found | reached
        return found

    def _changed_by(self, oid: str, entries: list[bytes]) -> list[bytes]:
        """Returns the folder entries that commit ``oid`` changed.
        Queues the unchanged entries for older commits."""
        _, parents, tree = self._load(oid)
        if known := _progress.get((*self._key, oid)):
            for entry in entries:
                if known.get(entry, oid) != oid:
                    self._move([entry], known[entry])
            entries = [entry for entry in entries if known.get(entry, oid) == oid]

        for parent in parents:
            if not entries:
                break
            _, _, older = self._load(parent)
            changed = set() if older == tree else _absent_from(older, entries, ObjectFormat.of(oid))
            unchanged = [entry for entry in entries if entry not in changed] if changed else entries
            self._move(unchanged, self._skipping_to(oid, parent) if unchanged else parent)
            entries = list(changed)
        return entries

    def _skipping_to(self, child: str, parent: str) -> str:
        """Returns the next commit that the walk must read after ``child``, beginning at ``parent``.
        All entries follow the first parent for as long as the folder is the same there."""
        _, (first, *_), _ = self._load(child)
        if parent != first or not self._folder:
            return parent
        depth = self._depths.pop(child, 0) + 1
        if depth > SKIP_AFTER and child not in self._next_changes:
            # The lists grow with the depth, so git does not go far beyond the end of the walk.
            count = 4 + (depth - SKIP_AFTER) // 2
            changes = self._listed("--first-parent", f"-n{count}", parent, "--", self._folder)
            self._next_changes |= pairwise([child, *changes])
        following = self._next_changes.pop(child, parent)
        self._depths[following] = max(depth, self._depths.get(following, 0))
        return following

    def _searches_singly(self, left: int) -> bool:
        return self._git.reads_graph and self._steps > SINGLY_AFTER and left <= SINGLY_MAX

    def _search_singly(self, oid: str, entries: list[bytes]) -> dict[bytes, str]:
        """Omits the entries that git does not find, such as an empty folder."""
        found = {}
        for entry in set(entries) - self._searched:
            self._searched.add(entry)
            path = self._path + _name(entry)
            if is_plain(path) and (last := self._listed("-n1", oid, "--", path)):
                found[entry] = last[0]
        return found

    def _listed(self, *words: str) -> list[str]:
        """Returns the commits that git has listed until the walk's time runs out."""
        for_s = self._ends_at - time.monotonic()
        if for_s <= 0 or len(words[-1]) > WORD_LENGTH_MAX:
            return []
        output, _ = self._git.limited_output("rev-list", *words, for_s=for_s)
        return output.decode().split("\n")[:-1]

    def _move(self, entries: list[bytes], oid: str) -> None:
        if oid in self._pending:
            self._pending[oid] += entries
        elif entries:
            self._pending[oid] = entries
            committed_at, _, _ = self._load(oid)
            heapq.heappush(self._queue, (-committed_at, oid))

    def _read(self, oid: str) -> tuple[int, list[str], bytes]:
        """Returns the commit's time, its parents, and the folder's tree in that commit."""
        commit, tree = self._reader.contents(oid, f"{oid}:{self._path}")
        if commit is None:
            raise Unreadable(f"missing object {oid}")
        committed = _TIME.search(commit)
        parents = _PARENT.findall(commit.partition(b"\nauthor ")[0])
        committed_at = int(committed[1]) if committed else 0
        return committed_at, [parent.decode() for parent in parents], tree or b""


def _name(entry: bytes) -> str:
    return text_of(entry.partition(b" ")[2].partition(b"\0")[0])


def _absent_from(tree: bytes, entries: list[bytes], object_format: ObjectFormat) -> set[bytes]:
    """Returns the entries that ``tree`` lacks.
    For up to 20 entries, a byte search is faster than parsing the tree."""
    if len(entries) > 20:
        return set(entries).difference(_ENTRIES[object_format].findall(tree))
    return {entry for entry in entries if entry == _FOLDER or entry not in tree}
