"""Describes the model and the cluster's records alike: as a set of tuples with present names, such
as ``("grant", "acme/web", "bob", "write")``. What a removed name has left in a record is no
fact."""

from tests.stateful.rights.model import ADA, NAME_LISTS, ROLE_TABLES, Rule, is_literal, label_of

_FLAGS = ("admin", "disabled", "mail_off", "writers_create", "archived")


def of_model(model):
    return {fact for each in (*model.living(), *model.having()) for fact in _of_entity(model, each)}


def _of_entity(model, number):
    name = model.name_of(number)
    found = model[number]
    yield getattr(found, "kind", "repository"), name
    yield from ((flag, name) for flag in _FLAGS if getattr(found, flag, False))
    if getattr(found, "email", ""):
        yield "email", name, found.email
    yield from (("muted", name, key) for key in getattr(found, "muted", ()))
    if getattr(found, "visibility", "private") != "private":
        yield found.visibility, name
    for kind in ROLE_TABLES:
        yield from (
            (kind, name, model.name_of(each), role)
            for each, role in getattr(found, kind, {}).items()
        )
    yield from (
        ("token", name, label_of(label), each.may, each.refs)
        for label, each in model.tokens.items()
        if each.holder == number != ADA
    )
    yield from (
        ("login", name, subject) for subject, account in model.logins.items() if account == number
    )
    for pattern, rule in found.rules.items():
        yield "rule", name, pattern, tuple(sorted(rule.statuses)), rule.strict
        for names in NAME_LISTS:
            yield from (
                (names, name, pattern, each if is_literal(each) else model.name_of(each))
                for each in getattr(rule, names)
            )


def of_cluster(records, repositories):
    """Takes the answer of ``GET /access``, and the names of the repositories."""

    def present(names):
        renamed = (records.get(name, {}).get("renamed_to", name) for name in names)
        return [name for name in renamed if records.get(name, {}).get("kind") != "removed"]

    facts = {("repository", name) for name in repositories}
    for name, record in records.items():
        if name != "ada" and record.get("kind") != "removed":
            facts.update(_of_record(name, record, present))
    return facts


def _of_record(name, record, present):
    if name.startswith("hook:"):  # ``rules/mirrors.py`` checks these records
        return
    if "kind" in record:
        yield record["kind"], name
    yield from ((flag, name) for flag in (*_FLAGS, "public", "internal") if record.get(flag))
    if "email" in record:
        yield "email", name, record["email"]
    yield from (("muted", name, key) for key in record.get("muted", ()))
    for kind in ROLE_TABLES:
        yield from (
            (kind, name, each, role)
            for old, role in record.get(kind, {}).items()
            for each in present([old])
        )
    for label, token in record.get("tokens", {}).items():
        yield "token", name, label, token.get("may", "write"), tuple(token.get("refs", ()))
    yield from (("login", name, subject) for subject in record.get("links", {}).values())
    for pattern, rule in record.get("protect", {}).items():
        yield (
            "rule",
            name,
            pattern,
            tuple(sorted(rule.get("statuses") or ())),
            rule.get("strict", False),
        )
        for names in NAME_LISTS:
            yield from (
                (names, name, pattern, each)
                for each in present(rule.get(names, getattr(Rule(), names)))
            )


def changed(model, changes):
    """Returns the model's facts after the ``changes`` that a command has listed. These may have an
    owner's former name, which a repository keeps if it was in the trash during the rename."""

    def present(names):
        return [model.name_of(model.names[name]) if name in model.names else name for name in names]

    facts = set(of_model(model))
    gone = {
        each["record"]
        for each in changes
        if (each["setting"], each["after"]) == ("kind", "removed")
    }
    for change in (each for each in changes if not each.get("trashed")):
        before, after = (
            set(_of_record(change["record"], _record(change, change[side]), present))
            for side in ("before", "after")
        )
        # Both sides may still have a removed name.
        facts = facts - (before - after) | (after - before)
    return {fact for fact in facts if gone.isdisjoint(fact[1:])}


def _record(change, value):
    if value is None:
        return {}
    if change["setting"] == "links":
        return {"links": dict(enumerate(value))}
    return {change["setting"]: {change["name"]: value} if change["name"] else value}


def difference(shown, expected):
    parts = ("has", shown - expected), ("lacks", expected - shown)
    return " and ".join(f"{verb} {sorted(facts)}" for verb, facts in parts if facts)
