"""The marks by which an import recognizes the accounts and groups of a source's people."""

from tests.stateful.rights.decisions import ADMIN, caller_of, rank_of
from tests.stateful.rights.rules import rule
from tests.stateful.scenario import require


@rule(1)
def mark_an_account(s):
    """Only a cluster admin says whom an account stands for. The mark stays, so that renames and
    restores meet it."""
    account = s.account()
    own = [each for each in s.credentials() if s.holder_of(each) == account]
    credential = s.pick(own if own and s.chance(0.5) else s.credentials())
    name = s.model[account].name
    patch = {name: {"imported": {f"user {next(s.numbers)} of git.example.org": "0" * 16}}}
    headers = {"Authorization": f"Bearer {s.secret_of(credential)}"}
    answer = s.send("PATCH", "/access", patch, headers)
    is_allowed = rank_of(s.model, caller_of(s.model, credential)) >= ADMIN
    require(answer.ok == is_allowed, f"{credential} marks {name}: {answer}")
