"""Makes commits and finds the results of merges, with stock git."""

import itertools

from tests.support.in_process.clone import Clone


class Commits(Clone):
    def __init__(self, folder):
        super().__init__(folder)
        self._serials = itertools.count()
        self._merges = {}
        self._applied = {}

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

    def paths(self, commit):
        return self.git("ls-tree", "-r", "--name-only", commit).split()

    def between(self, base, head, *options):
        return self.git("rev-list", "--topo-order", *options, f"{base}..{head}").split()

    def merged(self, base, head):
        """Returns the tree of the merge, or ``None`` if there is a conflict."""
        if (base, head) not in self._merges:
            done = self.run("merge-tree", "--write-tree", base, head, exit_codes=(0, 1))
            self._merges[base, head] = None if done.returncode else done.stdout.decode().strip()
        return self._merges[base, head]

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
