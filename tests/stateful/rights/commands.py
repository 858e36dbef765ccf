"""The commands that change rights.
Each function returns an ``Edit``: the command line, and its effect by the manual."""

from copy import deepcopy
from functools import partial

from tests.stateful.rights import lineage
from tests.stateful.rights.decisions import ADMIN, CONTEXT, WRITE, includes, rank_of
from tests.stateful.rights.edits import Edit
from tests.stateful.rights.lineage import NO_CHOICE
from tests.stateful.rights.model import (
    LOGIN,
    OPERATOR,
    Owner,
    Parent,
    Repository,
    Rule,
    Token,
    is_literal,
    label_of,
)

# ---------------------------------------------------------------- accounts and groups


def add_owner(kind, name, number, *, admin=False):
    def effect(e):
        e.require(name not in e.model.names)
        e.model.owners[number] = Owner(name, kind, admin=admin)
        e.model.register(number)
        if kind == "user":
            e.model.tokens[token] = Token(number, "all")

    token = f"first-{number}" if kind == "user" else ""
    flags = ["--admin"] if admin else []
    return Edit((kind, "add", name, "--yes", *flags), effect, OPERATOR, token)


def rename_owner(kind, old, new):
    def effect(e):
        model = e.model
        if model.names.get(old) == model.names.get(new) and model.name_of(model.names[new]) == new:
            return
        number = e.find(old, kind)
        e.require(model.names.get(new, number) == number)
        model[number].name = new
        for each in (number, *(each for each in model.having() if model[each].owner == number)):
            model.register(each)

    return Edit((kind, "rename", old, new, "--yes"), effect, OPERATOR)


def set_admin(name, is_admin, choice=NO_CHOICE):
    def effect(e, choice):
        e.require_admin()
        account = e.administered(name, "user")
        was_admin = account.admin
        account.admin = is_admin
        if not is_admin:
            lineage.end_role(e, e.find(name), choice, was_admin=was_admin)

    return _ending(("user", "edit", name, "--admin" if is_admin else "--no-admin"), effect, choice)


def _ending(words, effect, choice):
    """Returns the edit for a command that may end what others have made with a credential."""
    strict = partial(effect, choice=choice._replace(known=None))
    alternative = None if choice.known is None else partial(effect, choice=choice)
    return Edit((*words, *choice.options), strict, alternative=alternative)


def set_email(name, email):
    """An account may remove its address, but only a cluster admin sets one."""

    def effect(e):
        if email:
            e.require_admin()
        e.administered(name, "user").email = email

    return Edit(("user", "edit", name, *(("--email", email) if email else ("--no-email",))), effect)


def enable(name):
    def effect(e):
        e.require_admin()
        e.administered(name, "user").disabled = False

    return Edit(("user", "enable", name), effect)


def set_member(group, account, role):
    def effect(e):
        _set_role(e, e.administered(group, "group").members, account, "user", role)

    return Edit(("group", "set", group, account, role), effect)


def let_writers_create(group, is_allowed):
    def effect(e):
        e.administered(group, "group").writers_create = is_allowed

    return Edit(
        ("group", "edit", group, "--writers-create" if is_allowed else "--no-writers-create"),
        effect,
    )


def set_creator(group, creator, is_allowed):
    def effect(e):
        role = "admin" if is_allowed else "none"
        _set_role(e, e.administered(group, "group").creators, creator, None, role)

    option = "--creator" if is_allowed else "--no-creator"
    return Edit(("group", "edit", group, option, creator), effect)


def _set_role(e, roles, name, kind, role):
    if role == "none":
        roles.pop(e.model.names[name], None)
    else:
        roles[e.find(name, kind)] = role


# ---------------------------------------------------------------- credentials


def link(name, subject, *, add, choice=NO_CHOICE):
    def effect(e, choice):
        e.require_admin()
        account = e.find(name, "user")
        logins = e.model.logins
        e.require(logins.get(subject, account) == account)
        e.model.logins = {
            each: holder for each, holder in logins.items() if add or holder != account
        } | {subject: account}
        if logins.keys() - e.model.logins.keys():
            lineage.end_login(e, account, choice)

    flags = ["--add"] if add else []
    return _ending(("user", "link", name, "corp", subject, *flags), effect, choice)


def unlink(name, subject=None, choice=NO_CHOICE):
    def effect(e, choice):
        account = e.find(name, "user")
        e.require_admin(account)
        before = e.model.logins
        e.model.logins = {
            each: at
            for each, at in e.model.logins.items()
            if at != account or subject not in (None, each)
        }
        if e.model.logins != before or account not in before.values():
            lineage.end_login(e, account, choice)

    return _ending(("user", "unlink", name, "corp", *filter(None, [subject])), effect, choice)


def create_token(holder, name, may, refs=()):
    def effect(e):
        number = e.find(holder)
        e.require_admin(number)
        maker = e.caller.holder
        parent = None if maker is None else Parent(maker, e.caller.token or LOGIN)
        parents = frozenset(filter(None, [parent]))
        e.model.tokens[name] = Token(number, may, refs, maker, parent, parents)

    limits = (word for pattern in refs for word in ("--refs", pattern))
    return Edit(
        ("token", "create", name, *_holder(holder), "--may", may, *limits), effect, token=name
    )


def revoke_token(holder, name, choice=NO_CHOICE):
    def effect(e, choice):
        number = e.find(holder)
        if not (e.caller.token == name and number in e.model.owners):
            e.require_admin(number)
        lineage.end_token(e, name, choice)

    return _ending(("token", "revoke", label_of(name), *_holder(holder)), effect, choice)


def revoke_all(account):
    def effect(e):
        model = e.model
        number = e.find(account, "user")
        e.require_admin()
        lineage.end_credentials(e, number)
        model.drop_tokens(number)
        model.logins = {each: at for each, at in model.logins.items() if at != number}

    return Edit(("token", "revoke", "--all", "--user", account, "--yes"), effect)


def _holder(name):
    return "--repo" if "/" in name else "--user", name


# ---------------------------------------------------------------- a repository's settings


def grant(target, grantee, role):
    def effect(e):
        _set_role(e, e.administered(target).grants, grantee, None, role)

    return Edit(("repo", "grant", target, grantee, role), effect)


def set_visibility(repository, visibility):
    def effect(e):
        e.administered(repository).visibility = visibility

    return Edit(("repo", "edit", repository, f"--{visibility}"), effect)


def archive(repository, is_archived):
    def effect(e):
        e.administered(repository).archived = is_archived

    return Edit(
        ("repo", "edit", repository, "--archived" if is_archived else "--no-archived"), effect
    )


def protect(target, pattern, *, status=False, strict=None, **lists):
    """``lists`` has the names for ``push``, ``force``, ``bypass`` and ``reporters``.
    What is not given stays as it is."""

    def effect(e):
        rules = e.administered(target).rules
        tokens = {
            f"token:{name}"
            for name, token in e.model.tokens.items()
            if token.holder == e.model.names[target]
        }
        known = tokens | rules.get(pattern, Rule()).reporters
        e.require(
            all(name in known for name in lists.get("reporters", ()) if name.startswith("token:"))
        )
        changes = {
            field: frozenset(name if is_literal(name) else e.find(name) for name in lists[field])
            for field in lists
        }
        changes |= {"statuses": frozenset({CONTEXT})} if status else {}
        changes |= {} if strict is None else {"strict": strict}
        rules[pattern] = rules.get(pattern, Rule())._replace(**changes)

    options = ["--status", CONTEXT] if status else []
    options += {None: [], True: ["--strict"], False: ["--no-strict"]}[strict]
    for field, names in lists.items():
        option = "reporter" if field == "reporters" else field
        options += [word for name in names for word in (f"--{option}", name)] or [f"--no-{option}"]
    return Edit(("repo", "protect", target, pattern, *options), effect)


def unprotect(target, pattern):
    def effect(e):
        e.administered(target).rules.pop(pattern, None)

    return Edit(("repo", "protect", target, pattern, "--off"), effect)


# ---------------------------------------------------------------- a repository's life


def fork(parent, name, number, refs):
    """The model does not have the parent, which only cluster admins may fork."""

    def effect(e):
        e.require_admin()
        _name(e, number, Repository(0, "", refs=dict(refs)), name)

    return Edit(("repo", "fork", parent, name, "--yes"), effect)


def fork_as_member(parent, name, number):
    """Forks to a name that was never used.
    If it is the name of a wiki, its repository must exist."""

    def effect(e):
        original = e.find(parent)
        owner = e.find(name.partition("/")[0])
        role = rank_of(e.model, e.caller, owner)
        group = e.model[owner]
        e.require(e.caller.may == ADMIN and rank_of(e.model, e.caller, original) >= WRITE)
        is_creator = any(includes(e.model, each, e.caller.holder) for each in group.creators)
        may_create = is_creator or (role == WRITE and group.writers_create)
        e.require(role == ADMIN or (may_create and not group.rules))
        if name.endswith(".wiki"):
            e.require_admin(e.find(name.removesuffix(".wiki")))
        grants = {} if role == ADMIN else {e.caller.holder: "admin"}
        _name(e, number, Repository(0, "", grants=grants, refs=dict(e.model[original].refs)), name)

    return Edit(("repo", "fork", parent, name, "--yes"), effect)


def rename_repository(old, new, *, keep_access=False):
    def effect(e, keep_access=keep_access):
        number = e.find(old)
        repository = e.model[number]
        e.require_admin(repository.owner)
        _move(e, number, new, keep_access)

    flags = ["--keep-access"] if keep_access else []
    return Edit(
        ("repo", "rename", old, new, "--yes", *flags),
        effect,
        move=partial(effect, keep_access=True),
    )


def delete(name, *, permanent=False):
    def effect(e):
        e.administered(name).state = "erased" if permanent else "trash"
        if permanent:
            e.model.drop_tokens(e.model.names[name])

    flags = ["--permanent"] if permanent else []
    return Edit(("repo", "delete", name, "--yes", *flags), effect)


def undelete(words, number, new):
    """``words`` select the repository ``number`` in the trash."""

    def effect(e, keep_access=False):
        e.require(e.model[number].state == "trash")
        e.require_admin(e.model[number].owner)
        _move(e, number, new, keep_access)
        e.model[number].state = "live"

    return Edit(
        ("repo", "undelete", *words, "--as", new, "--yes"),
        effect,
        move=partial(effect, keep_access=True),
    )


def restored(e, number, saved, name):
    """Adds a copy of a saved repository to the model. It has the saved rules, but is private and
    has no grants or tokens. A repository that has the name stays as it is."""
    if e.model.is_taken(name):
        return
    copy = deepcopy(saved)
    copy.visibility = "private"
    copy.grants = {}
    _name(e, number, copy, name)
    e.model.forget_removed()


def _move(e, number, name, keep_access):
    repository = e.model[number]
    owner = _owner_in(e, name, e.model[number])
    e.require_admin(owner)
    if owner != repository.owner and not keep_access:
        repository.grants = {}
        e.model.drop_tokens(number)
    _name(e, number, repository, name)


def _owner_in(e, name, repository):
    """A removed owner keeps its repositories, so they can still be renamed there."""
    owner = name.partition("/")[0]
    return repository.owner if owner == e.model.name_of(repository.owner) else e.find(owner)


def _name(e, number, repository, name):
    model = e.model
    owner = _owner_in(e, name, repository)
    short = name.partition("/")[2]
    e.require(
        all(
            each == number or (model[each].owner, model[each].name) != (owner, short)
            for each in model.having()
        )
    )
    repository.owner = owner
    repository.name = short
    model.repositories[number] = repository
    model.register(number)
