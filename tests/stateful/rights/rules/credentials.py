"""Tokens of accounts and repositories, with and without limits, and company logins."""

from tests.stateful.rights import commands
from tests.stateful.rights.edits import perform
from tests.stateful.rights.lineage import NO_CHOICE, Choice
from tests.stateful.rights.model import ADA
from tests.stateful.rights.rules import edit, rule
from tests.stateful.rights.scenario import SUBJECTS

LIMITS = ("refs/heads/bot/*",), ("refs/heads/release/*", "refs/tags/*")


@edit(5)
def create_token(s):
    holder = s.repository() if s.chance(0.6) else s.account()
    may = s.pick(("read", "write", "write", "all" if holder in s.model.owners else "write"))
    refs = s.pick(LIMITS) if may == "write" and s.chance(0.5) else ()
    return commands.create_token(s.name(holder), f"token-{next(s.numbers)}", may, refs)


@edit(1)
def revoke_token(s):
    name, token = s.pick(
        each
        for each in s.model.tokens.items()
        if each[1].holder != ADA and s.model.exists(each[1].holder)
    )
    choice = any_choice(s) if token.holder in s.model.owners else NO_CHOICE
    return commands.revoke_token(s.name(token.holder), name, choice)


def any_choice(s):
    """Chooses what happens to the tokens that were made with a credential or a role."""
    known = frozenset(s.model.tokens)
    successor = s.model.name_of(s.account()) if s.chance(0.2) else ""
    return Choice(not successor and s.chance(0.5), successor, known)


@edit(4)
def link_login(s):
    choice = Choice(revoke=s.chance(0.5), known=frozenset(s.model.tokens))
    return commands.link(s.name(s.account()), s.pick(SUBJECTS), add=s.chance(0.7), choice=choice)


@edit(2)
def unlink_login(s):
    account = s.account()
    linked = [subject for subject, holder in s.model.logins.items() if holder == account]
    subject = s.pick(linked) if linked and s.chance(0.8) else None
    return commands.unlink(s.name(account), subject, any_choice(s))


@rule(2)
def change_logins_at_once(s):
    """Two admins change the logins of one account, or give one login to two accounts."""
    account = s.account()
    subjects = [each for each in SUBJECTS if s.model.logins.get(each, account) == account]
    for subject in subjects[:2]:
        if subject not in s.model.logins:
            perform(s, commands.link(s.name(account), subject, add=True))
    perform(s, *(commands.unlink(s.name(account), subject) for subject in subjects[:2] or [None]))
    subject = s.pick(subjects)
    other = s.pick(s.model.living("user"))
    second = commands.link(
        s.name(other), s.pick(subjects) if other == account else subject, add=True
    )
    perform(s, commands.link(s.name(account), subject, add=True), second)
