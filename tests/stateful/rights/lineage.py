"""What happens to the tokens that were made with a token, a login or the role of a cluster admin,
as the section *What a credential has made* describes it."""

from typing import NamedTuple

from tests.stateful.rights.decisions import ADMIN, NONE, RANKS, allowed_by, rank_of, roles_of
from tests.stateful.rights.model import LOGIN, Parent


class Choice(NamedTuple):
    revoke: bool = False
    successor: str = ""
    known: frozenset | None = None
    """The tokens that exist when the command begins. One that is created at the same time need not
    make it ask for a choice."""

    @property
    def options(self):
        if self.successor:
            return "--hand-over", self.successor
        return ("--revoke", "--yes") if self.revoke else ()


NO_CHOICE = Choice()


def end_token(e, name, choice):
    token = e.model.tokens.pop(name, None)
    if token and token.holder in e.model.owners:
        parent = Parent(token.holder, name)
        # If an admin revokes it, the account's own tokens need no choice.
        unasked = None if e.caller.holder == token.holder else token.holder
        _settle(e, _children(e.model, {parent}), {parent}, choice, token.parents, unasked)


def end_login(e, account, choice):
    parents = {Parent(account, LOGIN)}
    _settle(e, _children(e.model, parents), parents, choice)


def end_credentials(e, account):
    made = _children(e.model, _parents_in(e.model, account))
    for name in descendants(e.model, made):
        del e.model.tokens[name]


def end_role(e, account, choice, *, was_admin):
    model = e.model
    parents = _parents_in(model, account)

    def needed_role(token):
        if token.holder in model.owners:
            is_own_work = any(each.name for each in token.parents & parents)
            return token.holder != account and (was_admin or is_own_work)
        is_live = was_admin and model.exists(token.holder)
        return is_live and ADMIN not in roles_of(model, account, token.holder)

    made = [each for each in _children(model, parents) if needed_role(model.tokens[each])]
    e.require(not choice.successor or e.find(choice.successor) != account)
    _settle(e, made, parents, choice, role_of=account)


def descendants(model, names, is_spared=lambda name: False):
    """Returns these tokens, and all that were made with them."""
    found = [name for name in names if not is_spared(name)]
    for name in found:
        children = _children(model, {Parent(model.tokens[name].holder, name)})
        found += (each for each in children if each not in found and not is_spared(each))
    return found


def _children(model, parents):
    return [name for name, token in model.tokens.items() if token.parents & parents]


def _parents_in(model, account):
    return {
        each for token in model.tokens.values() for each in token.parents if each.account == account
    }


def _settle(e, made, ended, choice, inherited=frozenset(), unasked=None, role_of=None):
    model = e.model
    is_admin = role_of is not None or rank_of(model, e.caller) >= ADMIN
    if choice.successor:
        heir = e.find(choice.successor, "user")
        e.require(not model[heir].disabled and (is_admin or heir == e.caller.holder))
        for name in made:
            if is_admin:
                _hand_over(e, name, ended, heir, of_role=role_of is not None)
            else:
                _keep(model, name, inherited)
        return

    own = e.caller.token
    if own in made:
        token = model.tokens[own]
        is_issued = token.first_parent in ended and token.holder != token.first_parent.account
        e.require(not is_issued)

    def is_spared(name):
        return name == own or model.tokens[name].holder == role_of

    doomed = descendants(model, made, is_spared)
    gone = {Parent(model.tokens[name].holder, name) for name in doomed}
    for name in doomed:
        holder = model.tokens.pop(name).holder
        is_known = choice.known is None or name in choice.known
        e.require(choice.revoke or holder == unasked or not (is_known and model.exists(holder)))
    if own in _children(model, ended | gone):
        token = model.tokens[own]
        if is_admin and all(each.account != token.holder for each in ended):
            model.tokens[own] = token._replace(parents=token.parents - ended, is_kept=True)
        else:
            _keep(model, own, inherited)


def _keep(model, name, inherited):
    token = model.tokens[name]
    model.tokens[name] = token._replace(parents=token.parents | inherited, is_kept=True)


def _hand_over(e, name, ended, heir, *, of_role):
    model = e.model
    token = model.tokens[name]
    if token.first_parent not in ended:
        model.tokens[name] = token._replace(parents=token.parents - ended, is_kept=True)
        return
    has_lapsed = model.exists(token.holder) and allowed_by(model, token) == NONE
    if token.holder == token.maker or (has_lapsed and not of_role):
        heir = token.maker
    model.tokens[name] = handed_over(token, heir)
    if heir != token.maker and token.holder in model.having():
        e.require(allowed_by(model, model.tokens[name]) == RANKS[token.may])


def handed_over(token, heir):
    parent = Parent(heir, "")
    return token._replace(
        maker=heir, parents=frozenset([parent]), first_parent=parent, is_kept=True
    )


def overreach(model, name):
    """Returns why a token gives more than its creator, or the credential that made it, still has.
    It is empty if the token does not, or if it was kept on purpose."""
    token = model.tokens[name]
    parent = token.first_parent
    if token.is_kept or parent is None:
        return ""
    if parent.name == LOGIN and parent.account not in model.logins.values():
        return "the login that made it was unlinked"
    if parent.name != LOGIN and parent.name not in model.tokens:
        return f"the token {parent.name}, which made it, was revoked"
    is_issued = token.holder in model.owners and token.holder != token.maker
    return "its issuer is no cluster admin" if is_issued and not model[token.maker].admin else ""
