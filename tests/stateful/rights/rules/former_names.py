"""A former name is the same account, group or repository.
A command follows the rename, or says that there was one."""

import time
from collections import Counter

from tests.stateful.rights import commands, probes
from tests.stateful.rights.decisions import Request
from tests.stateful.rights.edits import perform
from tests.stateful.rights.lineage import Choice
from tests.stateful.rights.model import OPERATOR, Credential
from tests.stateful.rights.rules import owners, rule
from tests.stateful.scenario import require

QUESTIONS = {
    "user": ("access log", "token list --user", "repo list --owner", "repo protect"),
    "group": ("access log", "group list", "repo list --owner", "repo protect"),
    "repository": ("repo access", "repo protect", "token list --repo"),
}
WRITTEN_OUT_S = 2.0
"""An audit reads a node's disk, which follows its journal by a second."""


@rule(3)
def ask_by_a_former_name(s):
    model = s.model
    renamed = [each for each in (*model.living(), *model.having()) if len(model.names_of(each)) > 1]
    if not renamed:
        number = s.owner()
        perform(s, owners.rename_owner(s, number))
    number = s.pick(renamed or [number])
    present = s.model.name_of(number)
    former = s.pick(name for name in s.model.names_of(number) if name != present)
    for question in QUESTIONS[getattr(s.model[number], "kind", "repository")]:
        now, then = (s.cluster.run(*question.split(), name, "--json") for name in (present, former))
        printed_then = then.out.replace(former, present)
        printed_now = now.out.replace(former, present)
        is_same = not (now.code or then.code) and printed_then == printed_now
        require(
            is_same or present in then.err,
            f"{question} {former} says {then}, but for {present} it says {now}",
        )


@rule(1)
def undelete_after_a_rename(s):
    repository = s.writable_repository()
    old = _rename(s, repository)
    owner = s.model[repository].owner
    perform(s, commands.delete(old)._replace(by=OPERATOR))
    perform(s, owners.rename_owner(s, owner))
    perform(s, commands.undelete([old], repository, s.model.name_of(repository)))


@rule(2)
def investigate_a_leak(s):
    """A token pushes and creates another one.
    Then its account and the repository are renamed, and nothing may be hidden."""
    account = s.pick(each for each in s.model.living("user") if not s.model[each].disabled)
    repository = s.writable_repository()
    old = s.model.name_of(account)
    leaked = Credential("token", f"token-{next(s.numbers)}")
    middle = _rename(s, repository)
    made = f"token-{next(s.numbers)}"
    for command in (
        commands.create_token(old, leaked.name, "all"),
        commands.grant(middle, old, "admin"),
    ):
        perform(s, command._replace(by=OPERATOR))
    perform(s, commands.create_token(middle, made, "read")._replace(by=leaked))
    probes.probe(s, leaked, Request("update", repository, f"refs/notes/{made}", probes.FIRST))
    logged = _logged(s, old)
    perform(s, owners.rename_owner(s, account))
    _rename(s, repository)
    time.sleep(WRITTEN_OUT_S)

    _audit(s, "--account", account, [ref for by, _, ref in s.pushes if by == account])
    changes = _audit(s, "--repo", repository, [ref for _, to, ref in s.pushes if to == repository])
    require(
        any(each["what"] == middle and made in each["change"] for each in changes),
        f"the audit omits the token {made}",
    )
    omitted = logged - _logged(s, s.name(account))
    require(not omitted, f"the access log now omits {sorted(omitted)}")
    revoking = commands.revoke_token(s.model.name_of(account), leaked.name, Choice(revoke=True))
    perform(s, revoking._replace(by=OPERATOR))
    require(not s.works(Credential("token", made)), f"{made} has outlived its parent")


def _rename(s, repository):
    new = f"{s.model.name_of(s.model[repository].owner)}/renamed-{next(s.numbers)}"
    perform(s, commands.rename_repository(s.name(repository), new)._replace(by=OPERATOR))
    return new


def _audit(s, option, number, pushed):
    name = s.name(number)
    changes = s.cluster.must("audit", option, name, "--json").json["changes"]
    omitted = Counter(pushed) - Counter(each["what"] for each in changes)
    require(not omitted, f"audit {option} {name} omits pushes to {sorted(omitted)}")
    return changes


def _logged(s, name):
    return {
        (each["at"], each["record"])
        for each in s.cluster.must("access", "log", name, "--json").json
    }
