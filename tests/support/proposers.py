"""Makes proposals for the accounts of a ``Team``."""

from tests.support.github import WEB
from tests.support.in_process.clone import Clone


class Proposer:
    """One clone, from which any account can push. Rita, who may only read, is the default."""

    def __init__(self, t):
        self.t = t
        self.clone = Clone(t.site.folder / "proposer")
        self.clone.git("fetch", "--quiet", str(t.site.client(WEB)), "main")
        self.clone.git("checkout", "--quiet", "--detach", "FETCH_HEAD")
        self.main = self.head

    @property
    def head(self):
        return self.clone.git("rev-parse", "HEAD")

    def commit(self, path="typo", content="1\n", message="Fix a typo", onto=""):
        if onto:
            self.clone.git("checkout", "--quiet", "--detach", onto)
        file = self.clone.folder / path
        file.parent.mkdir(exist_ok=True)
        file.write_text(content)
        self.clone.git("add", ".")
        self.clone.git("commit", "--quiet", "--allow-empty-message", "-m", message)
        return self.head

    async def push(self, ref="refs/for/main/fix", *options, by=None, commit=""):
        """Returns the refusal, or an empty string."""
        tips = {ref: commit or self.head}
        known = {"refs/heads/main": self.main}
        return await self.clone.push(by or self.t.rita, tips, known, "", options)

    async def propose(self, topic="fix", *options, by=None, **change):
        """Pushes one more commit, and returns it."""
        commit = self.commit(**change)
        assert await self.push(f"refs/for/main/{topic}", *options, by=by) == ""
        return commit
