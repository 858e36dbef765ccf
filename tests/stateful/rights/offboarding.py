"""What ``user disable``, ``user remove`` and ``group remove`` do, as the section *When someone
leaves* describes it.

The manual does not say by which grant or list a successor gets her rights. So the model takes those
from the command's list of changes, and requires that each one was needed, and that nothing that the
departure left without an admin still lacks one.
"""

from copy import deepcopy
from functools import partial
from itertools import product

from tests.stateful.rights import lineage
from tests.stateful.rights.decisions import (
    ADMIN,
    NONE,
    RANKS,
    Caller,
    allowed_by,
    includes,
    is_listed,
    matches,
    roles_of,
    rules_of,
)
from tests.stateful.rights.edits import Edit
from tests.stateful.rights.model import OPERATOR, ROLES, Rule
from tests.stateful.rights.probes import REFS
from tests.stateful.scenario import require


def depart(kind, action, name, *, revoke=False, successor="", known=None):
    """``known`` has the tokens that exist when the command begins. A token that is created at the
    same time need not make it ask for a choice."""

    def effect(e, known=None):
        model = e.model
        leaver = e.model.names[name]
        if model.exists(leaver) or action == "disable" or not (revoke or successor):
            e.find(name, kind)
        heir = successor and e.find(successor, "user")
        e.require(not heir or (heir != leaver and not model[heir].disabled))
        administered = [
            each for each in (*model.living("group"), *model.having()) if _has_admin(model, each)
        ]
        before = deepcopy(model)
        made = [name for name, each in model.tokens.items() if each.maker == leaver != each.holder]
        kept = [name for name in made if not _has_lapsed(model, leaver, model.tokens[name])]
        live = [name for name in kept if model.exists(model.tokens[name].holder)]
        derived = _derived(model, leaver)
        if not (revoke or heir):
            e.require(not any(known is None or name in known for name in live + derived))
        elif revoke:
            _revoke(model, leaver, made + derived)
        else:
            for each in kept:
                model.tokens[each] = lineage.handed_over(model.tokens[each], heir)
            for each in derived:
                token = model.tokens[each]
                parents = frozenset(parent for parent in token.parents if parent.account != leaver)
                model.tokens[each] = token._replace(parents=parents)
        _leave(model, leaver, action)
        if heir and e.result:
            _hand_over(model, heir, e.result.json["changes"])
        if heir and not revoke:
            weakened = [each for each in live if not _is_whole(model, model.tokens[each])]
            require(not (e.result and weakened), f"the hand-over has weakened {weakened}")
            e.require(not weakened)
        if heir and e.result:
            _check_lists(before, model, leaver, heir)
            orphans = [
                model.name_of(each)
                for each in administered
                if model.exists(each) and not _has_admin(model, each)
            ]
            require(not orphans, f"after the hand-over, {orphans} have no admin")

    options = ("--revoke",) if revoke else ()
    if successor:
        options += ("--hand-over", successor)
    alternative = None if known is None else partial(effect, known=known)
    return Edit((kind, action, name, "--yes", *options), effect, OPERATOR, alternative=alternative)


def _has_lapsed(model, leaver, token):
    """Whether a token has stopped with a role of its maker, who has not left yet."""
    is_enabled = model.exists(leaver) and not model[leaver].disabled
    return is_enabled and model.exists(token.holder) and allowed_by(model, token) == NONE


def _is_whole(model, token):
    return allowed_by(model, token) == RANKS[token.may]


def _derived(model, leaver):
    """Returns the tokens that have the account only among their earlier parents."""
    return [
        name
        for name, token in model.tokens.items()
        if leaver not in (token.holder, token.maker) and model.exists(token.holder)
        if any(parent.account == leaver for parent in token.parents)
    ]


def _revoke(model, leaver, names):
    """Revokes these tokens, and those that derive from them."""
    for name in lineage.descendants(model, names, lambda each: model.tokens[each].holder == leaver):
        del model.tokens[name]


def _leave(model, leaver, action):
    if action == "disable":
        model[leaver].disabled = True
        return
    model[leaver].removed = True
    model.forget_removed()


def _hand_over(model, heir, changes):
    name = model.name_of(heir)
    gains = [
        each
        for each in changes
        if each["after"] and each["setting"] in ("members", "grants", "protect")
    ]
    for change in gains:
        require(
            change["record"] in model.names,
            f"the hand-over changes what does not exist: {change['text']}",
        )
        target = model.names[change["record"]]
        setting = change["setting"]
        is_due = (
            _lacks_pusher(model, target, change["name"])
            if setting == "protect"
            else not _has_admin(model, target)
        )
        is_due &= setting == "protect" or (change["name"], change["after"]) == (name, "admin")
        require(
            is_due, f"the hand-over gives a right that the manual does not name: {change['text']}"
        )
    for change in gains:
        found = model[model.names[change["record"]]]
        if change["setting"] == "protect":
            rule = found.rules.get(change["name"], Rule())
            joined = (
                field for field in ("push", "force") if name in change["after"].get(field, ())
            )
            found.rules[change["name"]] = rule._replace(
                **{field: getattr(rule, field) | {heir} for field in joined}
            )
        else:
            getattr(found, change["setting"])[heir] = "admin"


def _check_lists(before, model, leaver, heir):
    """The successor takes the place of the one who leaves.
    So she does not join a list that admitted it only by a role."""
    for number in (*model.living(), *model.having()):
        for (pattern, rule), field in product(model[number].rules.items(), ("push", "force")):
            names = getattr(before[number].rules.get(pattern, Rule()), field)
            was_named = any(includes(before, each, leaver) for each in names - {*ROLES})
            is_due = heir in names or was_named or names.isdisjoint(ROLES)
            require(
                is_due or heir not in getattr(rule, field),
                f"the successor has gained the right to {field} {pattern}",
            )


def _enabled(model):
    return [each for each in model.living("user") if not model[each].disabled]


def _has_admin(model, target):
    """Being a cluster admin does not count."""
    return any(ADMIN in roles_of(model, account, target) for account in _enabled(model))


def _lacks_pusher(model, record, pattern):
    """Whether the pattern covers a ref that nobody may both push and rewind, for the record or a
    repository that it owns."""
    scopes = [
        (each, rules_of(model, each))
        for each in model.having()
        if record in (each, model[each].owner)
    ]
    if record in model.owners:
        scopes.append((record, [(record, *each) for each in model[record].rules.items()]))

    def is_pusher(account, target, lists):
        caller = Caller(account, ADMIN)
        writes = target in model.owners or is_listed(model, caller, target, ["write"])
        return writes and all(is_listed(model, caller, target, names) for names in lists)

    for target, rules in scopes:
        for ref in (ref for ref in REFS if matches(pattern, ref)):
            lists = [
                names
                for _, each, rule in rules
                if matches(each, ref)
                for names in (rule.push, rule.force)
            ]
            if not any(is_pusher(account, target, lists) for account in _enabled(model)):
                return True
    return False
