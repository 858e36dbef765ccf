"""Merges trees. Git writes the new objects into a temporary folder, never into the repository."""

import zlib
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import cached_property, lru_cache, partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from dulwich.object_format import get_object_format
from dulwich.objects import S_ISGITLINK, Commit, ShaFile, Tree

from node.service.workers.git import Git, ObjectReader, Unreadable
from node.service.workers.objects import attributes
from node.service.workers.objects.builder import Builder
from node.service.workers.objects.calls import Refused
from node.service.workers.objects.checkout import changes_between, check_entries

CONFLICTS_SHOWN = 10
_NOBODY = "gitquorum <> 0 +0000"


class Merged(NamedTuple):
    tree: str
    """It is empty if there is a conflict."""
    conflict: str = ""
    """Names the first files that conflict."""
    paths: Sequence[str] = ()
    """All files that conflict."""
    marked_tree: str = ""
    """The result despite a conflict, with git's markers in those files."""


class Scratch:
    """The repository's objects, and those that merges have added to them."""

    def __init__(self, git: Git, folder: Path, processes: ExitStack) -> None:
        self.git = git.with_variables(GIT_OBJECT_DIRECTORY=str(folder))
        self.changes = lru_cache(maxsize=2)(partial(changes_between, self.git))
        """Lists the files that differ between two trees. Several checks of a merge need them."""
        self._folder = folder
        self._processes = processes

    @cached_property
    def reader(self) -> ObjectReader:
        """All steps share one process, because starting git is most of the cost of a merge."""
        return self._processes.enter_context(self.git.reader())

    def check_changes(self, parent: str, tree: str) -> None:
        """Raises ``Refused`` if git could not check out what ``tree`` has changed."""
        check_entries(self.git, self.reader, self.changes(parent, tree))

    def merge(self, ours: str, theirs: str) -> Merged:
        """Merges two commits as ``git merge`` would in a new clone that has checked out ``ours``.
        Raises ``Refused`` if git is too old."""
        words = ("merge-tree", "--write-tree", "--name-only", "--no-messages", "-z", ours, theirs)
        try:
            with self._checkout(ours, theirs) as git:
                output = git.output(*words, may_find_nothing=True)
        except Unreadable as error:
            if str(error).startswith("usage:"):
                raise Refused(
                    "Merging diverged branches needs git 2.38 or newer on the server."
                ) from error
            raise
        tree, *conflicts = output.decode(errors="replace").rstrip("\0").split("\0")
        if not git.exit_code:
            return Merged(tree)
        # The list may be empty, because git names no file for some folder rename conflicts.
        paths = ", ".join(conflicts[:CONFLICTS_SHOWN])
        return Merged("", f"Merge conflict: {paths}".removesuffix(": "), conflicts, tree)

    @contextmanager
    def _checkout(self, ours: str, theirs: str) -> Iterator[Git]:
        """Yields a git with the attributes of ``ours``."""
        with attributes.empty_clone(self.git) as (clone, work_tree):
            attributes.check_out(self.git, self.reader, ours, theirs, work_tree)
            yield clone

    def apply(self, onto: str, old: str, new: str) -> Merged:
        """Applies the difference between the trees ``old`` and ``new`` to the tree ``onto``.
        Git before 2.40 takes no merge base as an argument, so three commits dictate it."""
        if onto in (old, new):
            return Merged(new)
        if old == new:
            return Merged(onto)
        fork = self._commit(old)
        return self.merge(self._commit(onto, fork), self._commit(new, fork))

    def restore(self, tree: str, source: str, paths: Sequence[str]) -> str:
        """Returns ``tree`` with these paths as they are in ``source``."""
        git = self.git.with_variables(GIT_INDEX_FILE=str(self._folder / "index"))
        zero = git.object_format.zero
        removals = "".join(f"0 {zero}\t{path}\0" for path in paths).encode()
        additions = git.output("ls-tree", "-r", "-z", source, "--", *paths)
        git.output("read-tree", tree)
        git.output("update-index", "-z", "--index-info", stdin=removals + additions)
        return git.output("write-tree").decode().strip()

    def _commit(self, tree: str, parent: str = "") -> str:
        link = f"parent {parent}\n" if parent else ""
        return self.write(f"tree {tree}\n{link}author {_NOBODY}\ncommitter {_NOBODY}\n\n".encode())

    def write(self, commit: bytes) -> str:
        """Stores a commit, and returns its ID."""
        oid = self.git.object_format.oid_of(b"commit", commit)
        path = self._path(oid)
        path.parent.mkdir(exist_ok=True)
        path.write_bytes(zlib.compress(b"commit %d\0%b" % (len(commit), commit), 1))
        return oid

    def collect(self, builder: Builder, top: str) -> None:
        """Gives the builder the new objects that the commit or tree ``top`` reaches."""
        object_format = get_object_format(self.git.object_format.value)
        seen = set()
        unseen = [builder.refer_to(top)]
        while unseen:
            oid = unseen.pop()
            if oid in seen or not self._path(oid).exists():
                continue
            seen.add(oid)
            made = ShaFile.from_path(str(self._path(oid)), object_format=object_format)
            builder.add(made)
            if isinstance(made, Commit):
                unseen.append(builder.refer_to(made.tree.decode()))
                unseen += [parent.decode() for parent in made.parents]
            elif isinstance(made, Tree):
                entries = made.items()
                unseen += [each.sha.decode() for each in entries if not S_ISGITLINK(each.mode)]

    def _path(self, oid: str) -> Path:
        return self._folder / oid[:2] / oid[2:]


@contextmanager
def scratch(git: Git, repository: str) -> Iterator[Scratch]:
    with TemporaryDirectory() as folder, ExitStack() as processes:
        _link_packs(Path(repository, "objects", "pack").absolute(), Path(folder, "pack"))
        yield Scratch(git, Path(folder), processes)


def _link_packs(source: Path, target: Path) -> None:
    """Symlinks the packs, and marks each as a cruft pack with a ``.mtimes`` file. When git writes
    an object that is already in a normal pack, it updates that pack's mtime. The node would mistake
    the new mtime for corruption."""
    target.mkdir()
    for index in source.glob("*.idx"):
        for file in (index, index.with_suffix(".pack")):
            (target / file.name).symlink_to(file)
        (target / index.name).with_suffix(".mtimes").touch()
