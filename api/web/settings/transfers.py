"""Says what a transfer to another owner changes in a repository, and what stays."""

from typing import NamedTuple

from api.web import forms
from api.web.page_request import PageRequest
from node.common.text.wording import counted
from node.protocol.model.names import RepositoryName
from node.records.access.hooks.hook_listing import of_repository
from node.records.access.hooks.hooks import ALL, short_name
from node.records.access.merge_settings import combined, merge_settings, settings_in
from node.records.access.protection.protect import of_owner

NAMED_MAX = 10


class Transfer(NamedTuple):
    removals: list[str]
    """Each completes the words "This will"."""
    kept: list[str]


def planned(req: PageRequest, new: RepositoryName, wiki: str) -> Transfer:
    """The viewer must be an admin of the new owner. Only the hooks that they may see are named."""
    wide = (ALL, f"{new.owner_id}/*")
    own = _removals(req, forms.record_of(req), wide)
    of_wiki = [f"{each} ({wiki})" for each in _removals(req, wiki.lower(), wide)] if wiki else []
    kept = ["its files, history, pull requests, releases, visibility and own rules"]
    for name, hook in of_repository(req.service.access.state, req.who, new.key):
        covers = [each for each in wide if each in hook.repos]
        if covers:
            kept.append(
                f"the {hook.noun} {short_name(name)}, which covers {covers[0]}, "
                "and so gets the pushes after the transfer"
            )
    of_owners = [*_owners_grants(req, new), *_owners_rules(req, new), *_merging(req, new)]
    return Transfer([*own, *of_wiki, *of_owners], kept)


def _owners_grants(req: PageRequest, new: RepositoryName) -> list[str]:
    said = []
    for verb, owner in (("stop applying", req.name.owner_id), ("apply", new.owner_id)):
        grants = req.service.access.state.owner_grants(owner)
        if len(grants) > NAMED_MAX:
            said.append(f"{verb} the {len(grants)} grants of {owner}")
        else:
            said += [
                f"{verb} the role {role} that {owner} grants to {name}"
                for name, role in sorted(grants.items())
            ]
    return said


def _owners_rules(req: PageRequest, new: RepositoryName) -> list[str]:
    said = []
    for verb, name in (("stop applying", req.name), ("apply", new)):
        owner, rules = of_owner(req.service.access.state, name.owner_id)
        if len(rules) > NAMED_MAX:
            said.append(f"{verb} the {len(rules)} rules of {owner}")
        else:
            said += [f"{verb} the rule of {owner} for {_refs(pattern)}" for pattern in rules]
    return said


def _refs(pattern: str) -> str:
    return "the default branch" if pattern == "HEAD" else pattern.removeprefix("refs/heads/")


def _merging(req: PageRequest, new: RepositoryName) -> list[str]:
    access = req.service.access.state
    owner = access.present_owner(new.owner_id)
    before = merge_settings(access, req.register.repository)
    own = settings_in(access.repository(req.register.repository))
    after = combined(own, settings_in(access.record(owner)))
    said = []
    if after.methods != before.methods:
        said.append(f"allow the merge methods {', '.join(after.methods)}")
    if after.deletes_branches != before.deletes_branches:
        said.append(f"{'delete' if after.deletes_branches else 'keep'} each branch after its merge")
    return said


def _removals(req: PageRequest, repository: str, wide: tuple[str, ...]) -> list[str]:
    """A hook with one of the patterns ``wide`` covers the repository afterwards too."""
    access = req.service.access.state
    record = access.named(repository)
    given = {
        "grant": record.grants,
        "token": record.tokens,
        "deploy key": record.keys,
        "CI job": record.jobs,
    }
    removals = []
    for noun, entries in given.items():
        if len(entries) > NAMED_MAX:
            removals.append(f"remove {counted(len(entries), noun)}")
        else:
            whose = " of" if noun == "grant" else ""
            removals += [f"remove the {noun}{whose} {name}" for name in sorted(entries)]
    removals += [
        f"stop sending to the {hook.noun} {short_name(name)}"
        for name, hook in of_repository(access, req.who, repository)
        if set(hook.repos).isdisjoint(wide)
    ]
    return removals
