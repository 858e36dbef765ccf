"""An authorized request to the web UI or to GitHub's API, with its client and its repository."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from starlette.requests import Request

from api.site import base_url
from api.sub_path import root_of
from node.config import Config
from node.protocol.model.ids import RepoId
from node.protocol.model.names import RepositoryName
from node.protocol.model.register import Register
from node.records.access.protection.shown_refs import ShownRefs
from node.records.access.records import Name
from node.records.access.rules import ANONYMOUS, Credential, Right, Who, right_of
from node.service.facade import Service
from node.service.workers.lanes import Spent
from node.service.workers.pool import Workers

SPENT = "gitquorum.spent"
"""The key of ``ClientRequest.spent`` in the ASGI scope."""


PAGES_MAX = 100_000


@dataclass(slots=True)
class ClientRequest:
    """Each front end extends this class with its own ways to read a body and to answer."""

    request: Request
    service: Service
    config: Config
    workers: Workers
    parts: Mapping[str, str] = field(default_factory=dict)
    """The named parts of the route's path."""
    by: Credential = field(default_factory=Credential)
    who: Who = ANONYMOUS
    client: str = ""
    """Identifies the client for fair queuing."""
    found: Register | None = None
    """The requested repository, once the client's access to it is confirmed."""

    @property
    def register(self) -> Register:
        assert self.found is not None, "only for addresses of a repository"
        return self.found

    @property
    def refs(self) -> ShownRefs:
        return ShownRefs(self.service.access.state, self.register)

    @property
    def name(self) -> RepositoryName:
        """The repository's current name. The ``key`` attribute is the repository's id."""
        return self.service.access.state.lists.named(self.register)

    @property
    def spent(self) -> Spent:
        """The time that workers have spent on this request. A write gets a new limit for each job,
        because it repeats its job after losing a race, and a busy branch must not make a commit
        seem too large."""
        if self.request.method not in ("GET", "HEAD"):
            return Spent()
        spent: Spent = self.request.scope.setdefault(SPENT, Spent())
        return spent

    @property
    def root(self) -> str:
        """The prefix of every address in a link or a redirect."""
        return root_of(self.config)

    @property
    def site_url(self) -> str:
        return base_url(self.config, self.request.scope)

    @property
    def is_open(self) -> bool:
        """Whether the cluster has no accounts, so that everyone has full access."""
        return self.service.access.open

    @property
    def signed_in(self) -> bool:
        """Whether the client is signed in, which is always true in an open cluster."""
        return self.who is not ANONYMOUS

    @property
    def has_session(self) -> bool:
        """Whether the client may see more than anybody else who can reach this node."""
        return self.signed_in and not self.is_open

    def may(self, right: Right, on: Name) -> bool:
        """Use this check only to hide links and list entries.
        The authorizer and the service enforce permissions."""
        return right_of(self.service.access.state, self.who, on) >= right

    def has_role(self, repository: RepoId) -> bool:
        """Like ``may``, but does not count a repository's visibility."""
        is_guest = self.service.access.is_guest(self.by, repository)
        return self.may(Right.READ, repository) and not is_guest

    def query(self, name: str) -> str:
        return self.request.query_params.get(name, "")

    def number(self, name: str, least: int, most: int) -> int:
        """Returns an integer query parameter, clamped to the range.
        Returns ``least`` if the parameter is not a number."""
        text = self.query(name)
        return (
            min(max(int(text), least), most)
            if text.isascii() and text.isdigit() and len(text) < 10
            else least
        )
