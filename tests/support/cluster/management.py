"""A client for RabbitMQ's management API, acting as one user."""

import json
from base64 import b64encode
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import Any
from urllib.error import HTTPError, URLError
from urllib.parse import quote
from urllib.request import Request, urlopen

TIMEOUT_S = 60.0


class ManagementSilent(Exception):
    """The management API did not respond, or responded with an unexpected error."""


@dataclass(frozen=True, slots=True)
class Management:
    """A client of the management API. ``url`` is the address of the management UI."""

    url: str
    user: str
    password: str = field(repr=False)

    def api(self, path: str, method: str = "GET", body: Any = None) -> Any:
        """Calls the API. Raises ``HTTPError`` if the request is refused."""
        request = Request(
            f"{self.url.rstrip('/')}/api/{path}",
            method=method,
            data=None if body is None else json.dumps(body).encode(),
            headers={
                "Authorization": "Basic "
                + b64encode(f"{self.user}:{self.password}".encode()).decode(),
                "Content-Type": "application/json",
            },
        )
        try:
            with urlopen(request, timeout=TIMEOUT_S) as response:
                text = response.read()
        except HTTPError as error:
            error.close()  # the error object keeps the connection open
            raise
        return json.loads(text) if text else None

    def tags(self) -> list[str]:
        """Returns the user's tags. A user without tags cannot sign in.
        RabbitMQ 3.10 and 4.x both return a list."""
        try:
            found = self.api("whoami")["tags"]
        except HTTPError as error:
            if error.code != HTTPStatus.UNAUTHORIZED:
                raise ManagementSilent(f"{self.url} answers {error}") from error
            return []
        except (URLError, OSError) as error:
            raise ManagementSilent(f"{self.url} does not answer: {error}") from error
        return found.split(",") if isinstance(found, str) else list(found)

    def exists(self, path: str) -> bool:
        try:
            self.api(path)
        except HTTPError as error:
            if error.code != 404:
                raise
            return False
        return True


def word(name: str) -> str:
    """Quotes a name for use in a URL path."""
    return quote(name, safe="")
