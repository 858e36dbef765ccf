"""Builds the URLs and authorization headers that git-lfs uses for transfers."""

from typing import Any

from node.access.rules import Credential, Right
from node.access.tickets import LIFETIME_S
from node.protocol.model.names import RepositoryName
from node.service.access.authorizer import Access

RIGHTS = {"download": Right.FETCH, "upload": Right.WRITE}
"""The permission that a download or an upload requires."""


def action(access: Access, by: Credential, name: RepositoryName, direction: str, url: str, shown: str = "") -> dict[str, Any]:
    """Returns the LFS action (a URL and headers). If no ticket is issued, the action repeats the client's header ``shown``."""
    ticket = access.ticket(by, name.key, max(RIGHTS[direction], Right.READ))
    secret = f"Bearer {ticket}" if ticket else shown
    header = {"header": {"Authorization": secret}} if secret else {}
    return {"href": f"{url}/{name}.git/info/lfs", **header, "expires_in": LIFETIME_S}
