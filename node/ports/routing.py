"""Routing of client requests to a node that stores their repository."""

from collections.abc import AsyncGenerator
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Protocol, Self

from node.protocol.model.ids import NodeId, RepoId, TxnId


class Elsewhere(Exception):
    """This node does not serve the repository. The front end catches this and forwards the whole request, so whatever the
    handler has done so far must be safe to repeat. It is not a ``NodeError``, which handlers turn into refusals."""

    def __init__(self, repository: RepoId, *, read: bool = False, node: NodeId | None = None) -> None:
        """``read`` means that a read replica can serve the request. ``node``, if set, is the only node that can."""
        super().__init__(f"this node has no copy of {repository}")
        self.read = read
        self.node = node
        self.repository = repository


class Routing(Protocol):
    """What the front end needs to find voters, and to trust the nodes that forward to it."""

    async def pin(self, repository: RepoId, *, read: bool = False) -> bool:
        """Whether this node serves the repository: as a voter, or for a ``read`` as a read replica. If so, it keeps its copy
        until ``unpin``, even if it is replaced."""
        ...

    def unpin(self, repository: RepoId) -> None: ...

    async def cut_off(self, repository: RepoId, *, write: bool) -> bool:
        """Whether this node reaches too few other nodes to serve a request for the repository."""
        ...

    def lags(self, repository: RepoId) -> bool:
        """Whether this node is still fetching committed changes of the repository, as after a restart."""
        ...

    def defers(self, repository: RepoId) -> bool:
        """Whether this node votes on the repository, and another live voter is ranked before it."""
        ...

    def voters(self, repository: RepoId, *, write: bool) -> AsyncGenerator[NodeId, None]:
        """The nodes to try, best first: voters, and for a read also read replicas. Taking the next one means that the last one
        failed. Raises ``ReadUnavailable``."""
        ...

    async def silence(self, node: NodeId, seconds: float) -> None:
        """Returns once the node has been considered down for this long."""
        ...

    def url(self, node: NodeId) -> str: ...

    def sign(self, to: NodeId, content: bytes) -> tuple[str, TxnId]:
        """A signature that ``to`` accepts once, and the new transaction ID that it names."""
        ...

    def verify(self, signature: str, content: bytes) -> tuple[NodeId, TxnId] | None:
        """Returns the signer and the transaction ID, or ``None`` if it is forged, expired, used, or meant for another node."""
        ...


@dataclass(slots=True)
class RoutedRequest:
    """The routing state of one client request. Within ``with``, it is the ``current`` one."""

    routing: Routing
    via: NodeId | None = None
    """The node that forwarded it."""
    txn: TxnId | None = None
    """The ID that the forwarding node chose for a push, so that it can report it if this node stops answering."""
    failure: Exception | None = None
    """Why forwarding failed. The handler is run again and gets this error, which it reports in its own format."""
    repository: RepoId | None = None
    """The repository for which it was forwarded. The forwarding node chooses between home and an outpost."""
    consistency: str = ""
    """The default consistency of the forwarding node, which is the node that the client chose."""
    outpost: str = ""
    """The region of the outpost that serves it."""
    pinned: set[tuple[RepoId, bool]] = field(default_factory=set)
    """The pinned repositories, each with whether it was pinned only for a read."""
    ended: bool = False
    """Whether the request is over. Tasks and connections inherit context variables, and may outlive it."""

    def __enter__(self) -> Self:
        _current.set(self)
        return self

    def __exit__(self, *_: object) -> None:
        self.ended = True
        for repository, _read in self.pinned:
            self.routing.unpin(repository)


_current = ContextVar[RoutedRequest | None]("routed_request", default=None)


def current() -> RoutedRequest | None:
    request = _current.get()
    return None if request is None or request.ended else request


async def require_local(repository: RepoId, *, read: bool = False) -> None:
    """Raises ``Elsewhere`` unless this node serves the repository. Call it only after checking the client's rights:
    forwarding reveals that the repository exists. Does nothing outside a client request."""
    request = current()
    if request is None or (repository, False) in request.pinned or (repository, read) in request.pinned:
        return
    if request.failure is not None:
        raise request.failure
    if not await request.routing.pin(repository, read=read):
        raise Elsewhere(repository, read=read)
    request.pinned.add((repository, read))


def require_first(repository: RepoId) -> None:
    """Raises ``Elsewhere`` unless this is the first live voter, for work that one does for all. Follows ``require_local``."""
    request = current()
    if request is not None and request.via is None and request.failure is None and request.routing.defers(repository):
        raise Elsewhere(repository)


def require_node(repository: RepoId, node: NodeId) -> None:
    """Raises ``Elsewhere`` to forward a request that only ``node`` can serve. Check the client's rights first."""
    request = current()
    if request is not None and request.via is None:
        raise request.failure or Elsewhere(repository, read=True, node=node)
