"""Finds the claims that an ID token lacks: at the UserInfo endpoint, in aggregated and distributed
claims (OpenID Connect Core 1.0, sections 5.3 and 5.6.2), or in Microsoft Graph.

A claim that no source mentions is absent. A claim that is said to be elsewhere is never taken as
absent: it is either read or reported as an error. The person's access token goes only to the
UserInfo endpoint and to the configured ``graph_url``.
"""

import asyncio
import json
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

import aiohttp
import msgspec

from node.config import Issuer
from node.protocol.model.times import Now
from node.records.access.addresses import is_address
from node.records.access.credentials import logins
from node.records.access.credentials.links import GUID
from node.records.access.hooks.hooks import split_url
from node.service.access.issuer_http import FAILURES, BadAnswer, decoded, read
from node.service.access.issuers import Issuers

ADDRESS_WAIT_S = 3.0
"""How long a sign-in waits for a UserInfo endpoint from which it wants only the address."""

Claims = Mapping[str, Any]


class ClaimWithheld(Exception):
    """The issuer has left out a claim, and the configuration does not allow reading it.
    The message names the way out."""


class _MemberObjects(msgspec.Struct):
    """Microsoft Graph's answer to ``getMemberObjects``."""

    value: list[str]
    next_page: str | None = msgspec.field(default=None, name="@odata.nextLink")


@dataclass(slots=True)
class ClaimSources:
    """The sources of one person's claims during a sign-in."""

    session: aiohttp.ClientSession
    issuers: Issuers
    issuer: Issuer
    id_token: Claims
    access_token: str
    userinfo_endpoint: str | None
    now: Now
    _user_info: Claims | None = None

    async def claim(self, name: str) -> object:
        """Returns a claim, or ``None`` if it is absent.
        Raises ``ClaimWithheld``, and the errors of a request."""
        value = await self._within(self.id_token, name)
        if value is not None or not self.userinfo_endpoint:
            return value
        self._user_info = self._user_info or await self._read_user_info(self.userinfo_endpoint)
        return await self._within(self._user_info, name)

    async def verified_address(self) -> str:
        """Returns the person's address if the issuer vouches for it, or else an empty string.
        No sign-in depends on the address, so this raises nothing."""
        address = _verified_address(self.id_token)
        if address or "email_verified" in self.id_token or not self.userinfo_endpoint:
            return address
        try:
            async with asyncio.timeout(ADDRESS_WAIT_S):
                user_info = self._user_info or await self._read_user_info(self.userinfo_endpoint)
        except FAILURES:
            return ""
        return _verified_address(user_info)

    async def _within(self, claims: Claims, name: str) -> object:
        if claims.get(name) is not None:
            return claims[name]
        reference = _object(claims.get("_claim_names")).get(name)
        if reference is None and not (name == "groups" and claims.get("hasgroups")):
            return None
        source = _object(_object(claims.get("_claim_sources")).get(str(reference)))
        if "JWT" in source:
            token = str(source["JWT"])
        elif name == self.issuer.groups_claim and (self.issuer.graph_url or "tid" in self.id_token):
            return await self._groups_in_graph()
        else:
            token = await self._distributed(name, source)
        signed = await self.issuers.signed_claims(token, self.now)
        # Another issuer has subjects of its own, which cannot be compared.
        if signed["iss"] == self.issuer.url and signed.get("sub") not in (
            None,
            self.id_token["sub"],
        ):
            raise BadAnswer(
                f"the source of the claim {name} returned the claims of a different user"
            )
        if (value := signed.get(name)) is None:
            raise BadAnswer(f"the source of the claim {name} did not return it")
        return value

    async def _read_user_info(self, url: str) -> Claims:
        answer = await read(self.session, url, _bearer(self.access_token))
        claims: Claims
        if answer.lstrip().startswith(b"{"):
            claims = decoded(url, answer, dict[str, Any])
        else:
            claims = await self.issuers.signed_claims(
                answer.decode().strip(), self.now, for_client_of=self.issuer
            )
        if claims.get("sub") != self.id_token["sub"]:
            raise BadAnswer(f"{url} returned the claims of a different user")
        return claims

    async def _distributed(self, name: str, source: Claims) -> str:
        """Returns the JWT from a claim's endpoint, which is sent only the token that came with the
        claim."""
        endpoint = str(source.get("endpoint", ""))
        origin = _origin(endpoint)
        if origin and origin in (_origin(self.issuer.url), *self.issuer.claim_origins):
            answer = await read(
                self.session,
                endpoint,
                _bearer(source["access_token"]) if "access_token" in source else None,
            )
            token = answer.decode(errors="replace").strip()
            if logins.claimed(token):
                return token
            ways = [f"make {origin} return the claim as a JWT"]
        else:
            ways = [f"add {origin} to the issuer's claim_origins"] if origin else []
        raise ClaimWithheld(
            ", or ".join([*ways, "make the issuer put the claim into the ID token"])
        )

    async def _groups_in_graph(self) -> list[str]:
        """Asks Microsoft Graph.
        Entra ID advises against the claim's endpoint, which may belong to a retired API."""
        if not self.issuer.graph_url:
            raise ClaimWithheld(
                "set the issuer's graph_url, or make Entra ID send only the groups assigned "
                "to the application"
            )
        if not all(map(GUID.fullmatch, self.issuer.groups)):
            raise ClaimWithheld(
                "list the issuer's groups by object ID, because Microsoft Graph returns no names"
            )
        url = f"{self.issuer.graph_url}/me/getMemberObjects"
        headers = {**_bearer(self.access_token), "Content-Type": "application/json"}
        answer = await read(
            self.session, url, headers, json.dumps({"securityEnabledOnly": False}), (200, 401, 403)
        )
        if "error" in decoded(url, answer, dict[str, Any]):
            raise ClaimWithheld(
                "add User.Read to the issuer's scopes, "
                "because Microsoft Graph refused the access token"
            )
        groups = decoded(url, answer, _MemberObjects)
        if groups.next_page:
            raise BadAnswer(f"{url} returned only some of the groups")
        return groups.value


def _verified_address(claims: Claims) -> str:
    """Both claims come from one source, so the second is about the first. Some issuers spell it as
    a string, and Entra ID calls it ``xms_edov``."""
    address = claims.get("email")
    verdict = claims.get("email_verified", claims.get("xms_edov"))
    is_verified = verdict is True or verdict == "true"
    return address if is_verified and isinstance(address, str) and is_address(address) else ""


def _object(value: object) -> Claims:
    return value if isinstance(value, dict) else {}


def _bearer(token: object) -> dict[str, str]:
    return {"Authorization": f"Bearer {token}"}


def _origin(url: str) -> str:
    try:
        return split_url(url)[0]
    except ValueError:
        return ""
