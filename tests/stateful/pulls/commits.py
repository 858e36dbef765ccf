"""Makes commits and finds the results of merges, with stock git."""

import itertools
from typing import NamedTuple

from tests.support.in_process.clone import Clone, branches_among

_QUERIES = ("cat-file", "ls-tree", "merge-base", "merge-tree", "rev-list", "rev-parse", "show")


class Change(NamedTuple):
    """The paths in which a commit differs from all of its parents, and the lines of those files."""

    paths: set
    old_lines: set
    new_lines: set

    @property
    def added_lines(self):
        return self.new_lines - self.old_lines


class Commits(Clone):
    def __init__(self, folder):
        self._answers = {}
        super().__init__(folder)
        self._serials = itertools.count()
        self._applied = {}
        self._rebased = {}
        self._names = folder.with_name("names.git")
        self.git("clone", "--quiet", "--bare", "--shared", ".", str(self._names))

    def run(self, *words, **options):
        """Objects never change, so a question about their IDs is asked once."""
        if words[0] not in _QUERIES or "HEAD" in words:
            return super().run(*words, **options)
        if words not in self._answers:
            self._answers[words] = super().run(*words, **options)
        return self._answers[words]

    def commit(self, parents, tree=None, files=None, mode="644"):
        """Commits the tree, by default the first parent's, with these files replaced.
        ``None`` removes a file. The commit never bears the name of an account."""
        lines = ["commit refs/latest", "mark :1", "committer Someone <someone@example.org> now"]
        lines += [_data(f"Work {next(self._serials)}"), f"from {parents[0]}"]
        lines += [f"merge {parent}" for parent in parents[1:]]
        if tree:
            lines.append(f'M 040000 {tree} ""')
        for path, content in (files or {}).items():
            removes = content is None
            lines += [f"D {path}"] if removes else [f"M {mode} inline {path}", _data(content)]
        script = "\n".join([*lines, "", "get-mark :1", ""]).encode()
        return self.git("fast-import", "--quiet", "--force", "--date-format=now", stdin=script)

    def read(self, commit, path):
        return self.run("show", f"{commit}:{path}").stdout.decode()

    def tag(self, commit):
        """Returns an annotated tag."""
        text = f"object {commit}\ntype commit\ntag any\ntagger A <a@example.org> 1 +0000\n\nAny\n"
        return self.git("mktag", stdin=text.encode())

    def files(self, commit):
        """Returns the mode and the blob of each path."""
        entries = (line.split() for line in self.git("ls-tree", "-r", commit).splitlines())
        return {path: (mode, blob) for mode, _, blob, path in entries}

    def lines(self, commit, paths=None):
        """Returns the lines of these files, or of all."""
        files = self.files(commit)
        blobs = [blob for path, (_, blob) in files.items() if paths is None or path in paths]
        texts = (self.run("cat-file", "blob", blob).stdout.decode() for blob in blobs)
        return {line for text in texts for line in text.splitlines()}

    def change(self, parents, commit):
        new = self.files(commit)
        olds = [self.files(parent) for parent in parents]
        paths = {
            path
            for path in set(new).union(*olds)
            if all(old.get(path) != new.get(path) for old in olds)
        }
        gone = {path for old in olds for path in old if path not in new}
        old_lines = {line for parent in parents for line in self.lines(parent, paths | gone)}
        return Change(paths, old_lines, self.lines(commit, paths))

    def without(self, tip, others):
        """Returns the commits that ``tip`` has, and none of the others."""
        return set(self.git("rev-list", tip, "--not", *others).split())

    def resolved(self, refs, names):
        """Returns the commit to which each name leads in a clone that has fetched these refs."""
        tracked = {f"refs/remotes/origin/{name}": oid for name, oid in branches_among(refs).items()}
        lines = (f"{oid} {ref}\n" for ref, oid in (refs | tracked).items())
        (self._names / "packed-refs").write_text("".join(lines))
        found = self.git("-C", str(self._names), "rev-parse", *(f"{each}^0" for each in names))
        return dict(zip(names, found.split(), strict=True))

    def between(self, base, head, *options):
        return self.git("rev-list", "--topo-order", *options, f"{base}..{head}").split()

    def merged(self, base, head):
        """Returns the tree of the merge, or ``None`` if there is a conflict."""
        done = self.run("merge-tree", "--write-tree", base, head, exit_codes=(0, 1))
        return None if done.returncode else done.stdout.decode().strip()

    def applied(self, fork, head, base):
        """Returns the tree that the diff from ``fork`` to ``head`` makes of the base, or ``None``
        if there is a conflict."""
        if (fork, head, base) not in self._applied:
            patch = self.git("commit-tree", "-m", "Patch", "-p", fork, f"{head}^{{tree}}")
            self.git("checkout", "--quiet", "--force", "--detach", base)
            done = self.run("cherry-pick", "--no-commit", patch, exit_codes=(0, 1))
            self._applied[fork, head, base] = None if done.returncode else self.git("write-tree")
        return self._applied[fork, head, base]

    def rebased(self, base, head):
        """Returns the tip that ``git rebase`` makes, or ``None`` if there is a conflict."""
        if (base, head) not in self._rebased:
            self._rebased[base, head] = self._rebase(base, head)
        return self._rebased[base, head]

    def _rebase(self, base, head):
        self.git("checkout", "--quiet", "--force", "--detach", head)
        words = ("rebase", "--quiet", "--reapply-cherry-picks", "--empty=drop", base)
        if self.run(*words, exit_codes=(0, 1)).returncode:
            self.git("rebase", "--abort")
            return None
        return self.git("rev-parse", "HEAD")

    def independent_parents(self, tip):
        """Returns the parents of the latest merge that has joined two diverged lines."""
        for line in self.git("rev-list", "--topo-order", "--merges", "--parents", tip).splitlines():
            _, *parents = line.split()
            if not set(parents) & set(self.merge_bases(*parents)):
                return parents
        return None


def _data(content):
    return f"data {len(content.encode())}\n{content}"
