"""How a message names a repository that an operator may have to act on.

A name can pass to another repository, and some repositories have none. So the text includes ``--id ID`` as the commands accept
it, unless the name and the ID are the same and the repository is live.
"""

from node.catalog.repositories import Lists, State

_STATES: dict[State, str] = {
    "live": "",
    "trash": "in the trash, ",
    "outpost": "outpost, ",
    "erasing": "being erased, ",
    "erased": "erased, ",
    "abandoned": "abandoned, ",
    "recovering": "unfinished recovery, ",
}


def reference(repository: str, name: str, state: State) -> str:
    """For example ``acme/web (in the trash, --id acme/web-3f9a2c1b)``."""
    return name if (state, name.lower()) == ("live", repository) else f"{name} ({_STATES[state]}--id {repository})"


def reference_in(lists: Lists, repository: str) -> str:
    """Like ``reference``, from the lists. An outpost is shown under the name of its home."""
    listing = lists.get(repository)
    return reference(repository, lists.name_of(lists.home_id(repository)), listing.state if listing else "live")
