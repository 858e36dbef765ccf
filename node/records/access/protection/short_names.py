"""Finds the refs for which a clone could mistake another ref.

Git resolves a short name by trying ``refs/NAME``, ``refs/tags/NAME``, ``refs/heads/NAME``,
``refs/remotes/NAME`` and ``refs/remotes/NAME/HEAD``, in that order. A tag ``origin/main`` therefore
wins over the remote-tracking branch.

The server cannot know what a clone calls its remote. It assumes the two usual names, because a tag
such as ``deployed/main`` must keep working.
"""

from collections.abc import Iterator

from node.protocol.model.ids import RefName
from node.protocol.model.names import STANDARD_NAMESPACES

_BRANCHES = "refs/heads/"
_TAGS = "refs/tags/"

HIDING_PREFIXES = (
    "refs/",
    "refs/tags/",
    "refs/tags/heads/",
    "refs/tags/refs/heads/",
    "refs/tags/origin/",
    "refs/tags/upstream/",
)
"""With one of these before a branch's name, a ref wins over that branch in a fetch or a clone."""


def branches_hidden_by(ref: str) -> list[RefName]:
    """Returns the branches over which the ref would win, if they exist."""
    return [
        RefName(_BRANCHES + ref.removeprefix(prefix))
        for prefix in HIDING_PREFIXES
        if _hides_as(prefix, ref)
    ]


def refs_hiding(branch: str) -> list[RefName]:
    """Returns the refs that would win over the branch, if they exist."""
    name = branch.removeprefix(_BRANCHES)
    return [RefName(each + name) for each in HIDING_PREFIXES if _hides_as(each, each + name)]


def _hides_as(prefix: str, ref: str) -> bool:
    """A branch named ``heads/main`` or ``tags/v1`` has no claim to another branch or to a tag."""
    return ref.startswith(prefix) and not (
        prefix == "refs/" and ref.startswith(STANDARD_NAMESPACES)
    )


def tracked_as(ref: str, head: RefName) -> RefName | None:
    """Returns the branch that the ref's short name stands for in a clone of ``origin``.
    ``head`` is the default branch."""
    short = _short_name(ref)
    if short == "HEAD" or ref == "refs/tags/origin":  # a fetch writes a branch HEAD to origin/HEAD
        return head
    remote, _, branch = short.partition("/")
    return _branch(branch, head) if remote == "origin" and branch else None


def namesakes(ref: str, head: RefName) -> Iterator[RefName]:
    """Yields the other refs that the ref's short name could mean, if they exist.
    Such names also have ordinary uses."""
    if ref.startswith("refs/notes/"):
        return
    short = _short_name(ref)
    if not ref.startswith((_BRANCHES, _TAGS)):
        yield RefName(_TAGS + short)
    if not ref.startswith(_BRANCHES):
        yield RefName(_BRANCHES + short)
        remote, _, branch = short.partition("/")
        if remote == "upstream":
            yield _branch(branch or "HEAD", head)
    namespace, _, rest = short.removeprefix("refs/").partition("/")
    if namespace in ("heads", "tags"):
        yield RefName(f"refs/{namespace}/{rest}")
    elif namespace == "remotes" and rest:
        yield _branch(rest.partition("/")[2] or "HEAD", head)


def _short_name(ref: str) -> str:
    return ref.split("/", 2)[2] if ref.startswith((_BRANCHES, _TAGS)) else ref.removeprefix("refs/")


def _branch(name: str, head: RefName) -> RefName:
    return head if name == "HEAD" else RefName(_BRANCHES + name)
