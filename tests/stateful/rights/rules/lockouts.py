"""A credential that was shut out never works again, unless an admin has explicitly allowed it.

``RightsScenario.check`` tries such credentials after every step. These rules shut out the token
that a person has made for a repository, and then take steps that might bring it back.
"""

from tests.stateful.rights import commands
from tests.stateful.rights.decisions import NONE, caller_of
from tests.stateful.rights.edits import perform
from tests.stateful.rights.model import OPERATOR, Credential
from tests.stateful.rights.offboarding import depart
from tests.stateful.rights.rules import owners, rule, situation
from tests.stateful.scenario import require

UNDELETED = situation("a token that was shut out leaves the trash", "shut_out_in_the_trash")


@rule(2)
def shut_out_in_the_trash(s):
    repository, person, token = _person_with_a_token(s)
    old = s.model.name_of(repository)
    # The trash may have namesakes of the old name.
    name = f"{old.partition('/')[0]}/trashed-{person}"
    _operate(s, commands.rename_repository(old, name))
    _operate(s, commands.delete(name))
    shut_out = s.pick((_disable, _remove, _revoke_all))
    shut_out(s, person)
    _operate(s, commands.undelete((name,), repository, name))
    _require_shut_out(s, token)
    s.counts[UNDELETED] += 1


@rule(2)
def shut_out_and_rename(s):
    repository, person, token = _person_with_a_token(s)
    if s.chance(0.4):
        _operate(s, commands.grant(s.model.name_of(repository), s.model.name_of(person), "none"))
    else:
        s.pick((_disable_and_revoke, _revoke_all))(s, person)
    _require_shut_out(s, token)
    perform(s, owners.rename_owner(s, s.pick((person, s.model[repository].owner))))
    _require_shut_out(s, token)


def _person_with_a_token(s):
    """Adds an account, which creates a token for a private repository."""
    repository = s.writable_repository()
    name = s.model.name_of(repository)
    person = next(s.numbers)
    account = f"person-{person}"
    adding = commands.add_owner("user", account, person)
    _operate(s, adding)
    _operate(s, commands.set_visibility(name, "private"))
    _operate(s, commands.grant(name, account, "admin"))
    label = f"token-{next(s.numbers)}"
    creating = commands.create_token(name, label, "write")
    perform(s, creating._replace(by=Credential("token", adding.token)))
    token = Credential("token", label)
    require(s.works(token), f"{token} does not work")
    return repository, person, token


def _require_shut_out(s, token):
    assert caller_of(s.model, token).may == NONE
    s.require_shut_out(token)


def _disable(s, person):
    _operate(s, depart("user", "disable", s.model.name_of(person)))


def _disable_and_revoke(s, person):
    _operate(s, depart("user", "disable", s.model.name_of(person), revoke=True))


def _remove(s, person):
    _operate(s, depart("user", "remove", s.model.name_of(person)))


def _revoke_all(s, person):
    _operate(s, commands.revoke_all(s.model.name_of(person)))


def _operate(s, edit):
    require(perform(s, edit._replace(by=OPERATOR))[0], f"{' '.join(edit.words)} has failed")
