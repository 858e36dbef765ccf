"""No credential gives more than its creator, and the credential that made it, still have, unless an
admin has handed it over.

Each rule lets a new admin make a chain of tokens, and then takes away what the chain began with.
"""

from tests.stateful.cluster import NODES
from tests.stateful.rights import commands, lineage
from tests.stateful.rights.edits import perform
from tests.stateful.rights.lineage import Choice
from tests.stateful.rights.model import OPERATOR, Credential
from tests.stateful.rights.offboarding import depart
from tests.stateful.rights.rules import rule
from tests.stateful.rights.scenario import SUBJECTS
from tests.stateful.scenario import require


@rule(2)
def revoke_a_parent(s):
    name, first = _new_admin(s)
    chain = _chain(s, name, first)
    _end(s, name, chain, lambda choice: commands.revoke_token(name, first.name, choice))


@rule(2)
def demote_an_issuer(s):
    name, first = _new_admin(s)
    _, *issued = _chain(s, name, first)
    _end(s, name, issued, lambda choice: commands.set_admin(name, False, choice))


@rule(1)
def unlink_a_parent(s):
    subject = s.pick(each for each in SUBJECTS if each not in s.model.logins)
    name, _ = _new_admin(s)
    _operate(s, commands.link(name, subject, add=True))
    chain = _chain(s, name, Credential("login", subject))
    _end(s, name, chain, lambda choice: commands.unlink(name, subject, choice))


@rule(2)
def create_a_token_while_its_parent_ends(s):
    name, first = _new_admin(s)
    label = f"token-{next(s.numbers)}"
    holder = s.model.name_of(s.pick((s.account(), s.repository())))
    creating = commands.create_token(holder, label, "write")._replace(by=first)
    choice = Choice(revoke=s.chance(0.5), known=frozenset(s.model.tokens))
    if s.chance(0.5):
        ending = commands.revoke_token(name, first.name, choice)
    else:
        ending = commands.set_admin(name, False, choice)
    perform(s, ending._replace(by=OPERATOR), creating)
    _require_no_overreach(s)
    _operate(s, depart("user", "remove", name, revoke=True))


def _new_admin(s):
    number = next(s.numbers)
    adding = commands.add_owner("user", f"admin-{number}", number, admin=True)
    _operate(s, adding)
    return s.model.name_of(number), Credential("token", adding.token)


def _chain(s, admin, root):
    """Returns a token of the admin, one that it has issued to another account, and the token that
    this one has created in turn."""
    model = s.model
    others = (each for each in model.living("user") if not model[each].disabled)
    other = s.pick(name for name in map(model.name_of, others) if name != admin)
    chain = [root]
    for holder in admin, other, other:
        label = f"token-{next(s.numbers)}"
        perform(s, commands.create_token(holder, label, "all")._replace(by=chain[-1]))
        chain.append(Credential("token", label))
        require(s.works(chain[-1]), f"{chain[-1]} does not work")
    return chain[1:]


def _end(s, admin, made, ending):
    """Without a choice, the command may only succeed if it ends all that was made."""
    words = ending(Choice()).words
    if not s.cluster.command(s.pick(NODES), "", *words).code:
        left = ", ".join(str(each) for each in made if s.works(each))
        require(not left, f"{' '.join(words)} has succeeded, but these still work: {left}")
    s.require_as_modeled("after a refusal")

    successor = "ada" if s.chance(0.5) else ""
    _operate(s, ending(Choice(revoke=not successor, successor=successor)))
    for token in made:
        require(s.works(token) == bool(successor), f"{token} does not follow the choice")
    _require_no_overreach(s)
    _operate(s, depart("user", "remove", admin, revoke=True))


def _require_no_overreach(s):
    for name in s.model.tokens:
        why = lineage.overreach(s.model, name)
        require(not (why and s.works(Credential("token", name))), f"{name} works, although {why}")


def _operate(s, edit):
    require(perform(s, edit._replace(by=OPERATOR))[0], f"{' '.join(edit.words)} has failed")
