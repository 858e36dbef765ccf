"""Pure functions that edit a repository's outposts in the list of repositories, in the style of
``repository_edits.py``.

    starting ──▶ active ──▶ removing ──▶ erased, or abandoned if an operator accepts the loss

An outpost's settings are stored in its home repository's listing. The outpost's own listing has an
id and voters, but no name.
"""

from hashlib import sha256

from msgspec.structs import replace

from node.protocol.model.ids import RepoId
from node.records.access.state import AccessState
from node.records.catalog import repository_edits as naming
from node.records.catalog.repositories import Listing, Lists, Outpost, Transition
from node.records.catalog.repository_edits import SEGMENT_MAX, Tags


def id_for(home: RepoId, region: str, seed: str) -> RepoId:
    owner, _, name = home.partition("/")
    tail = f"-{region}-{sha256(seed.encode()).hexdigest()[:8]}"
    return RepoId(f"{owner}/{name[: SEGMENT_MAX - len(tail)]}{tail}")


def added(lists: Lists, home: RepoId, outpost: Outpost, listing: Listing) -> Tags:
    own = replace(listing, name=outpost.id, state="outpost", home=outpost.region, outpost_of=home)
    return changed(lists, home, outpost) | naming.listed(lists, outpost.id, own)


def changed(lists: Lists, home: RepoId, outpost: Outpost) -> Tags:
    return _with(lists, home, outpost.region, outpost)


def erased(access: AccessState, home: RepoId, outpost: Outpost, step: Transition) -> Tags:
    """Marks an outpost for erasure.
    ``transitions.py`` then deletes the outpost like any other repository (N6)."""
    return _with(access.lists, home, outpost.region) | naming.deleted(access, outpost.id, step)


def abandoned(lists: Lists, home: RepoId, outpost: Outpost) -> Tags:
    """Abandons an outpost, even if its voters are unreachable.
    A voter that returns later does not delete its copy."""
    own = lists.get(outpost.id)
    assert own is not None, "both listings are written together"
    return _with(lists, home, outpost.region) | naming.listed(
        lists, outpost.id, replace(own, state="abandoned")
    )


def _with(lists: Lists, home: RepoId, region: str, *outpost: Outpost) -> Tags:
    listing = lists.get(home)
    assert listing is not None, "the caller has checked its state"
    others = (each for each in listing.outposts if each.region != region)
    outposts = tuple(sorted((*others, *outpost), key=lambda each: each.region))
    return (
        {}
        if outposts == listing.outposts
        else naming.listed(lists, home, replace(listing, outposts=outposts))
    )
