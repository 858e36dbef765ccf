"""``/-/last-use``: when the tokens and keys of an account or a repository were last used."""

from typing import Annotated

from fastapi import Query, Request, Response

from api.authorization import ANYBODY, by
from api.problems import problem
from api.rest.answers import answer, link_to_cursor, time_text
from api.rest.openapi import READ_PROBLEMS, documented
from api.rest.parameters import Cursor, Limit, read_cursor, write_cursor
from api.rest.router import ServiceRoutes, route
from node.common.answers.access import CredentialUse, LastUsePage
from node.protocol.model.names import FULL_NAME_LENGTH_MAX, RepositoryName, check_owner
from node.records.access import parts
from node.records.access.credentials.ssh_keys import Key
from node.records.access.credentials.tokens import Token
from node.records.access.records import keys_of, tokens_of
from node.records.access.rules import Credential, Right, client_of

Holder = Annotated[
    str,
    Query(
        alias="for",
        max_length=FULL_NAME_LENGTH_MAX,
        description="An account, or a repository: owner/name.",
        examples=["alice/project"],
    ),
]


class LastUseRoutes(ServiceRoutes):
    tag = "access"

    @route("GET", "/-/last-use", ANYBODY)  # rights depend on the holder in the query
    @documented(
        "listLastUses",
        {200: LastUsePage},
        ("bad-name", "no-such-path", "repository-absent", *READ_PROBLEMS),
        headers=("Link",),
    )
    async def show(
        self, request: Request, holder: Holder, cursor: Cursor = None, limit: Limit = 100
    ) -> Response:
        """List when each token and key was last used.
        The caller must administer the account or repository."""
        after = read_cursor(cursor)
        name = await self._administered(by(request), holder)
        record = self._service.access.state.records.get(name)
        held: dict[str, Token | Key] = {
            **dict(parts.page(tokens_of(record), after, limit + 1)),
            **keys_of(record),
        }
        labels = sorted(label for label in held if label > after)
        uses = await self._service.last_uses.of(
            {label: held[label] for label in labels[:limit]}, client_of(request.state.who.name)
        )
        shown = [
            CredentialUse(
                name=label,
                kind="token" if isinstance(held[label], Token) else "key",
                last_used=time_text(use.day),
                unused_after=time_text(use.unused_after),
            )
            for label, use in uses.items()
        ]
        following = write_cursor(shown[-1]["name"]) if len(labels) > limit else None
        headers = link_to_cursor(request, following, limit=limit, **{"for": holder})
        return answer(LastUsePage(credentials=shown, next=following), headers=headers)

    async def _administered(self, caller: Credential, holder: str) -> str:
        """Returns the name of the holder's record, if the caller administers the holder."""
        access = self._service.access
        # Refresh if possible; without a majority, local records are still useful.
        await access.try_refresh()
        if "/" not in holder:
            await access.require(caller, Right.ADMIN, check_owner(holder))
            present = access.state.present_owner(holder)
            if not access.state.user(present):
                raise problem("no-such-path", f"There is no account {holder}.")
            return present
        name = await access.resolve(RepositoryName.parse(holder), caller)
        await access.require(caller, Right.ADMIN, name)
        if not await self._service.edits.exists(name):
            raise problem("repository-absent", f"There is no repository {holder}.")
        return str(name).lower()
