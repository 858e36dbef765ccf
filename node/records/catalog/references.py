"""Formats a repository's name for messages, so that an operator can pass it to a command.

A name can be reused for another repository, and some repositories have no name. So the text
includes the option ``--id ID``, unless the repository is live and its name equals its ID.
"""

from node.records.catalog.repositories import Lists, State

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
    return (
        name
        if (state, name.lower()) == ("live", repository)
        else f"{name} ({_STATES[state]}--id {repository})"
    )


def reference_in(lists: Lists, repository: str) -> str:
    """Like ``reference``, but looks up the name and state.
    An outpost is shown under the name of its home repository."""
    listing = lists.get(repository)
    return reference(
        repository, lists.name_of(lists.home_id(repository)), listing.state if listing else "live"
    )
