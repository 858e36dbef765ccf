"""A fake node for tests of the access commands: a small HTTP server that applies the product's own
rules for edits.

It treats every client as a cluster admin, but ``/whoami`` reports each token's real owner.
"""

import json
from collections.abc import Mapping
from datetime import timedelta
from itertools import count
from typing import Any
from urllib.parse import parse_qs, urlsplit

import msgspec

from node.protocol.model.ids import RepoId
from node.protocol.model.names import NameRefused
from node.records.access.credentials.tokens import Token, added, sha256_of
from node.records.access.edit import edited
from node.records.access.records import RecordRefused, encode, tag_of, tokens_of
from node.records.access.roles import roles_of
from node.records.access.state import AccessState
from tests.support.fakes.canned_server import Answer, Asked, Server
from tests.support.values.access import NOW, access


class AccessNode(Server):
    """Starts with the given access ``records``.
    ``repositories`` lists the names of the existing repositories."""

    def __init__(
        self, records: Mapping[str, Mapping[str, Any]] | None = None, *repositories: str
    ) -> None:
        super().__init__(otherwise=self._answer)
        self.state: AccessState = access(records or {})
        self.repositories = list(repositories)
        self._numbers = count(1)

    def record(self, name: str) -> dict[str, Any]:
        return msgspec.to_builtins(self.state.records[name])

    def _answer(self, asked: Asked) -> Answer:
        parts = urlsplit(asked.path)
        wish = json.loads(asked.body) if asked.body else {}
        secret = asked.headers.get("Authorization", "").removeprefix("Bearer ")
        if secret and not secret.startswith("gqo_") and not self.state.token(sha256_of(secret)):
            return 401, {"detail": "This token is unknown or was revoked."}, {}
        try:
            match asked.method, parts.path:
                case "GET", "/whoami":
                    return 200, self._who(secret), {}
                case "GET", "/access":
                    return 200, self._page(parse_qs(parts.query)), {}
                case "PATCH", "/access" if "dry_run" in parse_qs(parts.query):
                    return 200, {"changed": False}, {}
                case "PATCH", "/access":
                    return 200, {"changed": self._edit(wish)}, {}
                case "POST", "/-/trash/revocations":
                    return 200, {"changes": [], "next": None}, {}
                case "POST", "/tokens":
                    return self._token(wish)
                case "GET", path if path.startswith("/-/departures/"):
                    return 200, self._departure(path.rpartition("/")[2]), {}
                case "GET", "/repos":
                    prefix = "".join(
                        f"{owner}/"
                        for owner in parse_qs(urlsplit(asked.path).query).get("owner", ())
                    )
                    names = (name for name in self.repositories if name.lower().startswith(prefix))
                    listed = [{"repo_id": name} for name in names]
                    return 200, {"repositories": listed, "next": None}, {}
                case "GET", "/-/restoration":
                    return 200, {"backup": 0, "awaits_takeover": False}, {}
                case "GET", path if path.endswith("/access"):
                    name = RepoId(path[len("/repos/") : -len("/access")])
                    roles = [
                        {"who": who, "may": str(may), "because": why}
                        for _, (who, may, why) in roles_of(self.state, name, NOW)
                    ]
                    return 200, {"repo_id": name, "access": roles, "next": None}, {}
        except (RecordRefused, NameRefused) as error:
            return 422, {"detail": f"{error}."}, {}
        return 404, {"detail": "No such path."}, {}

    def _who(self, secret: str) -> dict[str, Any]:
        held = self.state.token(sha256_of(secret))
        if held:
            name = f"{held.holder}/{held.name}"
        elif secret:
            name = "operator/node-1"
        else:
            name = "anonymous"
        return {
            "access": "tokens",
            "name": name,
            "may": "admin",
            "account": held.holder if held else "",
            "cluster_admin": bool(secret),
        }

    def _departure(self, name: str) -> dict[str, Any]:
        """Nothing depends on anybody here."""
        kind = self.record(name)["kind"]
        return {"name": name, "kind": kind, "effects": [], "changes": [], "next": None}

    def _page(self, query: Mapping[str, list[str]]) -> dict[str, Any]:
        """Returns at most two records per page, to force every client to paginate."""
        names = sorted(name for name in self.state.records if name > query.get("cursor", [""])[0])
        return {
            "records": {name: self.record(name) for name in names[:2]},
            "next": names[1] if len(names) > 2 else None,
        }

    def _edit(self, patch: dict[str, Any]) -> bool:
        changed = edited(self.state, patch)
        self.state = self.state.updated(
            {
                tag_of(name): encode(record) if record is not None else None
                for name, record in changed.items()
            }
        )
        return bool(changed)

    def _token(self, wish: dict[str, Any]) -> Answer:
        holder = wish["for"]
        name = wish["name"]
        old = tokens_of(self.state.records.get(holder)).get(name)
        if old is not None and not wish["rotate"]:
            return 409, {"detail": "There is one already."}, {}
        secret = f"gqt_{next(self._numbers)}"
        ends = NOW.date() + timedelta(days=wish["days"]) if wish["days"] else None
        token = Token(sha256_of(secret), wish["may"], ends, by="ada/first" if "/" in holder else "")
        self._edit({holder: {"tokens": msgspec.to_builtins(added(name, token, old, NOW))}})
        return (
            201,
            {
                "token": secret,
                "name": f"{holder}/{name}",
                "may": token.may,
                "ends": ends and str(ends),
            },
            {},
        )
