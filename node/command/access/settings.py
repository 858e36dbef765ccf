"""``gitquorum repo grant | access | edit | protect``: a repository's permissions and settings."""

from collections.abc import Mapping, Sequence
from fnmatch import fnmatchcase
from typing import Any

from node.access.protect import ALWAYS, full_pattern
from node.command.access.records import change, owner_name, record, repository_key
from node.command.client import NodeSilent, get, refuse
from node.command.output import CommandError, Exit, Output, table
from node.command.repo.repositories import path_of, repository_name
from node.command.writes import settled, write


def grant(url: str, name: str, who: str, role: str, output: Output) -> dict[str, Any]:
    """Grants read, write or admin. ``none`` withdraws the grant, and warns if there was none or if other access remains."""
    repository, holder = repository_key(name), owner_name(who)
    wanted = None if role == "none" else role
    missing = wanted is None and holder not in record(url, repository).get("grants", {})
    changed = change(
        url,
        {repository: {"grants": {holder: wanted}}},
        f"{who}'s access to {name} is unchanged",
        check_with=_show_command(name),
    )
    if missing:
        output.warning(f"{holder} had no grant on {name}; check the spelling with: {_show_command(name)}")
    if wanted is None:
        for each in _shown(url, name, "/access").get("access", ()):
            if each["who"] in (holder, "everybody"):
                output.warning(f"{each['who']} still has {each['may']} on {name}: {each['because']}")
    output.result({"repo_id": repository, "who": holder, "role": wanted, "changed": changed})
    return {"changed": changed}


def show(url: str, name: str, output: Output) -> list[dict[str, Any]]:
    """Lists the holders of rights on the repository, with the reason for each."""
    answer = get(url, f"{path_of(repository_name(name))}/access")
    if not answer.ok:
        raise refuse(answer, name)
    found: list[dict[str, Any]] = answer.body["access"]
    rows = [(each["who"], each["may"], each["because"]) for each in found]
    output.result(answer.body, table(("who", "role", "reason"), rows))
    return found


def edit(url: str, name: str, output: Output, settings: Mapping[str, object], default_branch: str | None) -> dict[str, Any]:
    """Only what is given is changed. The default branch comes first, because a wrong one is refused."""
    repository = repository_name(name)
    wanted = {key: value for key, value in settings.items() if value is not None}
    if not wanted and default_branch is None:
        raise CommandError("nothing to change: name an option, for example --public", Exit.USAGE)
    changed = False
    if default_branch is not None:
        head = default_branch if default_branch.startswith("refs/") else f"refs/heads/{default_branch}"
        answer = write(url, "PATCH", path_of(repository), {"head": head}, check_with=f"gitquorum repo show {name}")
        changed = settled(answer, f"the default branch of {name} is unchanged").get("changed", True)
        wanted_head = {"head": head}
    else:
        wanted_head = {}
    if wanted:
        failed = f"{', '.join(wanted)}: {name} is unchanged"
        changed = change(url, {repository.key: wanted}, failed, check_with=_show_command(name)) or changed
    output.result({"repo_id": str(repository), **wanted_head, **wanted, "changed": changed})
    return {"changed": changed}


def protect(
    url: str, name: str, pattern: str, output: Output, *, push: Sequence[str], force: Sequence[str], off: bool
) -> dict[str, Any]:
    """Sets a rule. ``push`` and ``force`` list roles, accounts and groups; if empty, the current or default value applies."""
    if off and (push or force):
        raise CommandError("--off removes the rule: omit --push and --force", Exit.USAGE)
    repository, refs = repository_key(name), full_pattern(pattern)
    rule = None if off else {key: list(names) for key, names in (("push", push), ("force", force)) if names}
    rules = {*ALWAYS, *record(url, repository).get("protect", {})}
    changed = change(
        url, {repository: {"protect": {refs: rule}}}, f"{refs} keeps its protection", check_with=_show_command(name)
    )
    if off and refs in ALWAYS:
        output.warning(f"{refs} keeps the default rule; to open it: gitquorum repo protect {name} '{refs}' --force write")
    elif off and refs not in rules:
        output.warning(f"there was no rule for {refs}; see: gitquorum repo protect {name}")
    head = _shown(url, name).get("head", "HEAD")
    for other in sorted(rules - {refs}):
        if _overlap(refs, other, head):
            output.warning(f"the rule for {other} applies too, and may still refuse; see: gitquorum repo protect {name}")
    output.result({"repo_id": repository, "protect": {refs: rule}, "changed": changed})
    return {"changed": changed}


def show_protected(url: str, name: str, output: Output) -> dict[str, Any]:
    """The repository's own rules, and those that every repository has."""
    always: dict[str, Any] = {"HEAD": {}, "refs/tags/*": {}}
    found: dict[str, Any] = {**always, **record(url, repository_key(name)).get("protect", {})}
    rules = {refs: {"push": ["write"], "force": ["admin"], **rule} for refs, rule in found.items()}
    rows = [(refs, ", ".join(rule["push"]), ", ".join(rule["force"])) for refs, rule in rules.items()]
    output.result(rules, table(("refs", "who may push", "who may also force-push, delete, move a tag"), rows))
    return rules


def _overlap(one: str, other: str, head: str) -> bool:
    """Whether some ref matches both patterns."""
    one, other = (head if each == "HEAD" else each for each in (one, other))
    return fnmatchcase(one, other) or fnmatchcase(other, one)


def _shown(url: str, name: str, part: str = "") -> dict[str, Any]:
    """Fetches details for a warning after a change. Returns nothing on failure, because the change itself has succeeded."""
    try:
        answer = get(url, path_of(repository_name(name)) + part)
    except NodeSilent:
        return {}
    return answer.body if answer.ok else {}


def _show_command(name: str) -> str:
    return f"gitquorum repo access {name}"
