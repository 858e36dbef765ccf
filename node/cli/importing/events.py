"""Warns of the webhook events that an import would cause, before anything is written.

A hook in GitHub's format gets an event for each branch and tag. GitHub itself sends none for tags
if more than three arrive at once, so its receivers take each one for a new release. The other
formats report many refs in one event. Only the hooks that the caller may see can be named.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from urllib.parse import urlencode

from node.cli.client.progress import Reporter
from node.cli.client.repositories import path_of, repository_name
from node.cli.client.rest import get
from node.cli.client.sending.pieces import refs_of
from node.cli.importing.plan import plan
from node.cli.importing.selection import Selection
from node.common.answers.hooks import HookList, HookShown
from node.common.text.wording import counted
from node.records.access.hooks.hook_events import PUSH
from node.records.access.protection.ref_patterns import lookup

TAGS_MAX = 3
"""GitHub's limit. Up to this number, the events are what a receiver expects."""
HEADS = "refs/heads/"
TAGS = "refs/tags/"
ADVICE = (
    "a receiver may start a release job for each tag; to avoid these events, remove the hook "
    "(gitquorum hook remove NAME), and add it again after the import"
)


@dataclass(frozen=True, slots=True)
class Events:
    """What one hook would get for one repository."""

    hook: str
    target: str
    branches: int
    tags: int


def hooks_of(url: str, name: str) -> list[HookShown]:
    """Returns the active hooks in GitHub's format that cover a name, which need not exist yet.
    Raises ``CommandError`` and ``NodeSilent``."""
    answer = get(url, f"/hooks?{urlencode({'repository': name})}")
    if 400 <= answer.status < 500 and answer.status != 429:
        return []  # the cluster has no hooks, or the caller may see none
    hooks = answer.require(f"the webhooks of {name} cannot be listed", HookList)["hooks"]
    return [each for each in hooks if each.get("format") == "github" and each.get("active", True)]


def expected_events(
    url: str, name: str, hooks: Sequence[HookShown], selection: Selection, *, prune: bool
) -> list[Events]:
    """Returns the events of the hooks that would get too many tags. The source's history is not
    known yet, so a branch that has diverged counts too."""
    if not hooks:
        return []
    exists = get(url, path_of(repository_name(name))).ok
    here = refs_of(url, name) if exists else {}
    steps = plan(
        selection.refs,
        here,
        prune=prune,
        is_imported=selection.accepts,
        is_ancestor=lambda old, new: True,
    )
    changed = [*steps.writes, *steps.in_the_way, *steps.deletions]
    found = [_events_of(hook, changed) for hook in hooks if PUSH in hook.get("events", [PUSH])]
    return [each for each in found if each.tags > TAGS_MAX]


def _events_of(hook: HookShown, refs: Sequence[str]) -> Events:
    matches = lookup(dict.fromkeys(hook.get("refs") or ("refs/*",), "reported"))
    reported = list(filter(matches, refs))
    return Events(
        hook=hook["name"],
        target=hook["target"],
        branches=sum(ref.startswith(HEADS) for ref in reported),
        tags=sum(ref.startswith(TAGS) for ref in reported),
    )


def review_events(
    expected: Iterable[Events], reporter: Reporter, confirm: Callable[[str], None]
) -> None:
    """Warns once for each hook, and asks."""
    events = Counter[str]()
    tags = Counter[str]()
    for each in expected:
        hook = f"{each.hook} ({each.target})"
        events[hook] += each.branches + each.tags
        tags[hook] += each.tags
    if not events:
        return
    for hook, count in sorted(events.items()):
        reporter.warning(
            f"the webhook {hook} will get {counted(count, 'event')}, "
            f"{tags[hook]:,} of them for tags"
        )
    reporter.warning(ADVICE)
    confirm("Import, and send these events?")
