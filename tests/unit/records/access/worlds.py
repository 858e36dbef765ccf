"""Generates random accounts, groups and repositories, and computes their rights with a slow but
obviously correct model."""

from typing import Any

from hypothesis import strategies as st

from tests.support.values.access import tokens, user

ACCOUNTS = ("ada", "bob", "eve")
GROUPS = ("acme", "qa")
REPOSITORIES = ("ada/notes", "acme/web", "acme/api", "gone/old")
ROLES = ("none", "read", "write", "admin")
"""The roles from weakest to strongest."""

World = dict[str, dict[str, Any]]

_roles = st.sampled_from(ROLES[1:])
_subjects = st.sampled_from(["1", "2"])
_jobs = st.fixed_dictionaries({"issuer": st.just("corp"), "sub": _subjects})
_grants = st.dictionaries(st.sampled_from(ACCOUNTS + GROUPS), _roles)
_accounts = {
    name: st.builds(
        lambda admin, disabled, links, grants, name=name: user(
            name, admin=admin, disabled=disabled, links=links, grants=grants
        ),
        st.booleans(),
        st.booleans(),
        st.dictionaries(st.just("corp"), _subjects),
        _grants,
    )
    for name in ACCOUNTS
}
_groups = {
    name: st.builds(
        lambda members, grants: {"kind": "group", "members": members, "grants": grants},
        st.dictionaries(st.sampled_from(ACCOUNTS), _roles),
        _grants,
    )
    for name in GROUPS
}
_repositories = {
    name: st.fixed_dictionaries(
        {
            "public": st.booleans(),
            "internal": st.booleans(),
            "archived": st.booleans(),
            "grants": _grants,
            "tokens": st.just(tokens(name, "read", "write")),
            "jobs": st.dictionaries(st.sampled_from("ab"), _jobs),
        }
    ).map(lambda record: record | {"internal": record["internal"] and not record["public"]})
    for name in REPOSITORIES
}
worlds: st.SearchStrategy[World] = st.fixed_dictionaries(
    {}, optional={**_accounts, **_groups, **_repositories}
)


def role(world: World, account: str, repository: str) -> str:
    """Returns an account's strongest role, by checking every record against each rule of the
    policy."""
    found = ["none"]
    under = repository.split("/")[0]
    settings = world.get(repository, {"public": False, "grants": {}})
    grants = settings["grants"], world.get(under, {}).get("grants", {})
    for name, record in world.items():
        if record.get("kind") == "user" and name == account and record["admin"]:
            found.append("admin")
        if record.get("kind") == "user" and name == account and name == under:
            found.append("admin")
        if record.get("kind") == "group" and name == under:
            found.append(record["members"].get(account, "none"))
        if record.get("kind") == "group" and account in record["members"]:
            found += [each.get(name, "none") for each in grants]
    found += [each.get(account, "none") for each in grants]
    found.append(
        "read" if settings["public"] or (settings.get("internal") and account in world) else "none"
    )
    return max(found, key=ROLES.index)


def weaker(one: str, other: str) -> str:
    return min(one, other, key=ROLES.index)
