"""Who may read a repository without a role: nobody if it is private, every account if internal, and
anyone if public.

A record stores the visibility as two flags, ``public`` and ``internal``, of which at most one is
set.
"""

from typing import Literal

Visibility = Literal["public", "private", "internal"]
VISIBILITIES: tuple[Visibility, ...] = ("public", "private", "internal")

_UNSET = {"public": None, "internal": None}


def patch_for(visibility: Visibility) -> dict[str, bool]:
    """Returns the merge patch that sets a visibility."""
    return {"internal": True} if visibility == "internal" else {"public": visibility == "public"}


def completed(patch: object) -> object:
    """Makes a repository's merge patch clear the flag that it omits, so that ``{"public": false}``
    always means private."""
    if isinstance(patch, dict) and ("public" in patch or patch.get("internal")):
        return _UNSET | patch
    return patch
