"""``Idempotency-Key``: a retry with the same content gets the original response. Reusing a key for
other content is refused.

The original response comes from history: a change stores its request's key, so every node
recognizes a retry, indefinitely and across restarts (``NameService`` looks up the key). History is
kept per repository, so it cannot show that a key was used for *another repository*. To detect such
reuse, each node caches its recent keys. The cache is bounded and local: it catches client mistakes,
but guarantees nothing.
"""

from dataclasses import dataclass

from cachetools import FIFOCache

from api.problems import problem
from node.protocol.consensus.outcome import Outcome
from node.protocol.model.change import ChangeKind
from node.protocol.model.ids import RefName, RepoId
from node.protocol.model.object_format import ObjectFormat

KEYS_MAX = 4096


@dataclass(frozen=True, slots=True)
class Content:
    """The fields that are compared to decide whether two requests are the same."""

    kind: ChangeKind
    repository: RepoId
    head: RefName | None = None
    object_format: ObjectFormat = ObjectFormat.SHA1


class KeyMemory:
    """Recently used keys; the oldest is forgotten first."""

    def __init__(self, keys_max: int = KEYS_MAX) -> None:
        self._contents = FIFOCache[str, Content](keys_max)

    def check(self, key: str | None, content: Content) -> None:
        """Raises ``Problem`` (422) if this node has already seen ``key`` in a request with
        different content."""
        if key is None:
            return
        if self._contents.get(key, content) != content:
            raise problem("key-reused")
        self._contents[key] = content


def check_outcome(key: str | None, content: Content, outcome: Outcome) -> None:
    """Raises ``Problem`` (422) if history shows that ``key`` was already used for a different
    request."""
    if key is None or outcome.change is None:
        return
    asked = [request for request in outcome.change.requests if request.key == key]
    if not asked:
        return
    # LABEL: moved to the trash.
    kind = ChangeKind.DELETE if outcome.change.kind is ChangeKind.LABEL else outcome.change.kind
    if (
        Content(
            kind, content.repository, asked[0].head, asked[0].object_format or ObjectFormat.SHA1
        )
        != content
    ):
        raise problem("key-reused")
