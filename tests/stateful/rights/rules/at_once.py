"""Two commands at once, through different nodes: any two, and pairs of which each changes what the
other has read."""

from tests.stateful.rights import commands
from tests.stateful.rights.edits import perform
from tests.stateful.rights.lineage import Choice
from tests.stateful.rights.model import OPERATOR, Credential
from tests.stateful.rights.offboarding import depart
from tests.stateful.rights.rules import EDITS, credentials, owners, protection, repositories, rule
from tests.stateful.rights.scenario import TEMPLATE, TEMPLATE_REFS


@rule(25)
def two_at_once(s):
    first = _any_chooser(s)
    perform(s, first(s), first(s) if s.chance(0.3) else any_edit(s))


@rule(1)
def add_an_account_twice(s):
    name = f"twice-{next(s.numbers)}"
    perform(
        s,
        *(
            commands.add_owner("user", name, next(s.numbers), admin=admin)
            for admin in (True, False)
        ),
    )
    perform(s, depart("user", "remove", name))


@rule(2)
def rename_an_owner_that_gets_a_repository(s):
    owner = s.owner()
    number = next(s.numbers)
    name = f"{s.model.name_of(owner)}/arrived-{number}"
    moving = commands.rename_repository(s.name(s.repository()), name)
    perform(
        s,
        owners.rename_owner(s, owner),
        moving if s.chance(0.7) else commands.fork(TEMPLATE, name, number, TEMPLATE_REFS),
    )


@rule(1)
def edit_during_a_rename(s):
    repository = s.writable_repository()
    name = s.model.name_of(repository)
    choose = s.pick((repositories.grant, protection.protect, credentials.create_token))
    s.prefer(repository)
    perform(
        s,
        commands.rename_repository(name, f"{name.partition('/')[0]}/moved-{next(s.numbers)}"),
        choose(s),
    )


@rule(1)
def demote_each_other(s):
    accounts = s.rng.sample(
        [each for each in s.model.living("user") if not s.model[each].disabled], 2
    )
    names = [s.model.name_of(each) for each in accounts]
    for name in names:
        perform(s, commands.set_admin(name, True)._replace(by=OPERATOR))
    tokens = [_token_of(s, each) for each in reversed(accounts)]
    perform(
        s,
        *(
            commands.set_admin(name, False)._replace(by=token)
            for name, token in zip(names, tokens, strict=True)
        ),
    )
    for name in names:
        perform(s, commands.set_admin(name, False, Choice(revoke=True))._replace(by=OPERATOR))


@rule(1)
def create_a_token_while_leaving(s):
    account = s.pick(each for each in s.model.living("user") if not s.model[each].disabled)
    repository = s.name(s.repository())
    name = s.model.name_of(account)
    perform(s, commands.grant(repository, name, "admin")._replace(by=OPERATOR))
    creating = commands.create_token(repository, f"token-{next(s.numbers)}", "write")._replace(
        by=_token_of(s, account)
    )
    perform(s, depart("user", "disable", name, revoke=True), creating)
    perform(s, commands.enable(name)._replace(by=OPERATOR))


def _token_of(s, account):
    """Returns a token with which the account can manage settings."""
    names = [name for name, token in s.model.tokens.items() if token[:2] == (account, "all")]
    if not names:
        names = [f"token-{next(s.numbers)}"]
        perform(
            s,
            commands.create_token(s.model.name_of(account), names[0], "all")._replace(by=OPERATOR),
        )
    return Credential("token", names[0])


def any_edit(s):
    return _any_chooser(s)(s)


def _any_chooser(s):
    choosers = sorted(EDITS, key=lambda each: each.__name__)
    return s.rng.choices(choosers, list(map(EDITS.get, choosers)))[0]
