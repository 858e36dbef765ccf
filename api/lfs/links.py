"""Where git-lfs is sent, and what it shows there."""

from typing import Any

from node.access.rules import Credential, Right
from node.access.tickets import LIFETIME_S
from node.ports.service import AccessControl
from node.protocol.names import RepositoryName

RIGHTS = {"download": Right.FETCH, "upload": Right.WRITE}
"""What each direction needs."""


def action(
    access: AccessControl, by: Credential, name: RepositoryName, direction: str, url: str, shown: str = ""
) -> dict[str, Any]:
    """For the repository at the node ``url``. A client that gets no ticket shows again what it has ``shown``."""
    ticket = access.ticket(by, name.key, max(RIGHTS[direction], Right.READ))
    secret = f"Bearer {ticket}" if ticket else shown
    header = {"header": {"Authorization": secret}} if secret else {}
    return {"href": f"{url}/{name}.git/info/lfs", **header, "expires_in": LIFETIME_S}
