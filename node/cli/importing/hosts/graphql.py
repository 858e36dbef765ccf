"""Asks GitHub's GraphQL API, which has a rate limit of its own and answers only with a token."""

from collections.abc import Collection, Mapping

from msgspec import Struct

from node.cli.client.errors import CommandError
from node.cli.importing.hosts.api import MESSAGE_LENGTH_MAX, GraphqlErrors, SourceApi
from node.cli.importing.hosts.listing import Host

HIDDEN = "GraphQL does not show that to this token"


class Graphql:
    def __init__(self, api: SourceApi, host: Host) -> None:
        self._api = api
        self._url = f"{host.api.removesuffix('/v3')}/graphql"

    def ask[Data](
        self,
        query: str,
        shape: type[Data],
        variables: Mapping[str, object],
        *,
        despite: Collection[str] = (),
    ) -> Data:
        """A field that cannot be read is null like one that is not set. So any error raises
        ``CommandError``, unless its type is in ``despite``."""
        if not self._api.token:
            raise CommandError("that needs a token")
        answer = self._api.query(self._url, {"query": query, "variables": variables})
        for error in answer.require(GraphqlErrors, "an answer of GraphQL").errors or ():
            if error.type not in despite:
                raise CommandError(f"{HIDDEN}: {error.message[:MESSAGE_LENGTH_MAX]}")
        found: Data | None = answer.decoded(_Answer[shape], "the expected answer").data  # type: ignore[valid-type]
        if found is None:
            raise CommandError(HIDDEN)
        return found


class _Answer[Data](Struct):
    data: Data | None = None
