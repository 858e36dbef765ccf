"""The first pushes to a repository.
The first branch of a person becomes the default, and a tool's branch never does."""

from tests.stateful.commits import Commit
from tests.stateful.model import Repository
from tests.stateful.rules import refs, repositories, rule

OF_TOOLS = (
    "refs/heads/git-annex",
    "refs/heads/synced/git-annex",
    "refs/heads/synced/main",
    "refs/heads/pristine-tar",
)


@rule(1)
def push_a_tools_branch_first(s):
    name, _ = s.repository()
    repositories.delete_permanently(s, name)
    s.must("POST", "/repos", {"repo_id": name})
    number = next(s.numbers)
    s.model.live[name] = Repository(number, {number})
    s.doubt(name)
    commit = Commit(next(s.numbers), None, s.rng.randbytes(40), is_large=False, prefix="aa")
    branch = s.pick(refs.BRANCHES)
    refs.push(s, name, s.pick(OF_TOOLS), commit, commit.objects)
    refs.push(s, name, branch, commit)
    s.model.live[name].head = branch
