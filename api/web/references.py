"""Turns the references that workers have marked into links, separately for each reader
(``node/service/workers/html/references.py``).

<!--ref-->@ada<!--/ref-->          the pull requests of an account, or those that wait for a group
<!--ref-->#12<!--/ref-->           a pull request
<!--ref-->acme/web#12<!--/ref-->   a pull request of any repository, whose number is not checked
<!--ref-->1a2b3c4<!--/ref-->       a commit

A reference stays text if it leads nowhere, or to something that the reader may not see. So does
a name whose mention tells nobody. Guests get a link for every name, so that they cannot tell which
names exist.
"""

import re
from collections.abc import Collection, Mapping
from contextlib import suppress
from functools import partial

from api.shared.jobs import run_job
from api.shared.revisions import Rev
from api.web.page_request import PageRequest
from node.common.lru_cache import LruCache
from node.common.ports.errors import NodeError
from node.protocol.model.ids import Position, RepoId
from node.records.access.rules import Right
from node.records.pulls.owners.names import OwnerNames
from node.records.pulls.review_requests import may_be_asked
from node.service.pulls.store import closed_ref, open_ref
from node.service.workers.html.commit_ids import CommitIdsJob
from node.service.workers.links import Links

LINKS_MAX = 5000
"""How many references of one page are examined."""
TARGETS_MAX = 200
"""How many different names, how many numbers and how many commits one page looks up."""
CACHED_IDS_MAX = 10_000

_MARKED = re.compile(rb"<!--ref-->([^<]+)<!--/ref-->")

_commits = LruCache[tuple[RepoId, Position, tuple[str, ...]], Mapping[str, str]](CACHED_IDS_MAX)
"""The commits that a page's IDs stand for, before any is withheld from a guest."""


async def with_references(req: PageRequest, html: bytes) -> bytes:
    """If pull requests or commits cannot be read, the page is shown without their links."""
    parts = _MARKED.split(html, LINKS_MAX)
    marked = parts[1::2]
    if not marked:
        return html
    words = [each.decode() for each in dict.fromkeys(marked)]
    names = [each for each in words if each[0] == "@"]
    numbers = [each for each in words if each[0] == "#"]
    pulls = [each for each in words if "#" in each[1:]]
    commits = [each for each in words if each.isalnum()]
    targets = _of_names(req, names[:TARGETS_MAX]) | _of_pulls(req, pulls[:TARGETS_MAX])
    with suppress(NodeError):
        targets |= await _of_numbers(req, numbers[:TARGETS_MAX])
    with suppress(NodeError):
        targets |= await _of_commits(req, commits[:TARGETS_MAX])

    links = {
        word.encode(): f'<a href="{target}" rel="nofollow">{word}</a>'.encode()
        for word, target in targets.items()
    }
    parts[1::2] = [links.get(word, word) for word in marked]
    return b"".join(parts)


def _of_names(req: PageRequest, words: Collection[str]) -> dict[str, str]:
    """An owner's page would not do, because it is absent for most readers."""
    if not words:
        return {}
    access = req.service.access.state
    repository = req.register.repository
    search = req.links("pulls") + "?state=all&amp;q="
    if req.is_open or req.service.access.is_guest(req.by, repository):
        return {word: f"{search}author:{word[1:].lower()}" for word in words}
    owners = OwnerNames(access, repository)
    targets = {}
    for word in words:
        name = owners.resolve(word.lower())
        if name and may_be_asked(access, repository, name):
            term = "author" if access.user(name) else "review-requested"
            targets[word] = f"{search}{term}:{name}"
    return targets


def _of_pulls(req: PageRequest, words: Collection[str]) -> dict[str, str]:
    """Only the list of repositories is read, because this node may have no copy of the others."""
    lists = req.service.access.state.lists
    targets = {}
    for word in words:
        name, _, number = word.partition("#")
        repository = lists.id_of(name)
        listing = lists.get(repository)
        if (
            listing
            and listing.state == "live"
            and (req.is_open or req.may(Right.FETCH, repository))
        ):
            targets[word] = Links(name, root=req.root).pull(int(number))
    return targets


async def _of_numbers(req: PageRequest, words: Collection[str]) -> dict[str, str]:
    if not words:
        return {}
    store = req.service.pulls.reader.store
    counter = await store.counter(req.register)
    numbers = {int(word[1:]) for word in words if int(word[1:]) <= counter.last}
    if counter.skipped:  # some numbers belong to the source of an import
        refs = {ref for number in numbers for ref in (open_ref(number), closed_ref(number))}
        indexes = await store.indexes(req.register, refs)
        numbers &= {each.number for summaries in indexes for each in summaries}
    return {f"#{number}": req.links.pull(number) for number in numbers}


async def _of_commits(req: PageRequest, words: Collection[str]) -> dict[str, str]:
    if not words:
        return {}
    key = req.register.repository, req.register.position, tuple(words)
    oids = _commits.get(key)
    if oids is None:
        job_of = partial(CommitIdsJob, names=tuple(words))
        oids = (await run_job(req, job_of, Rev("HEAD", ""), "")).oids
        _commits.put(key, oids, len(words))
    withheld = await req.service.published.withheld(req.register, req.by, set(oids.values()))
    return {word: req.links.commit(oid) for word, oid in oids.items() if oid not in withheld}
