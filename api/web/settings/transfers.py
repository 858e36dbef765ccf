"""Says what a transfer to another owner takes from a repository, and what stays."""

from typing import NamedTuple

from api.web import forms
from api.web.page_request import PageRequest
from node.access.hooks.hook_listing import of_repository
from node.access.hooks.hooks import ALL, short_name
from node.common.text.wording import counted
from node.protocol.model.names import RepositoryName

NAMED_MAX = 10


class Transfer(NamedTuple):
    removals: list[str]
    """Each completes the words "This will"."""
    kept: list[str]


def planned(req: PageRequest, new: RepositoryName, wiki: str) -> Transfer:
    """Names only the hooks that the viewer may see."""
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
    return Transfer([*own, *of_wiki], kept)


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
