"""Where an account's mail may go, and the links with which its owner stops it.

The address and the owner's choices are fields of the account's record. So only the account and
cluster admins can read them, they follow a rename, and a removal ends them.
"""

from hashlib import sha256

from node.protocol.model.ids import NodeId
from node.records.access.addresses import placeholder_address
from node.records.access.credentials.signed import Form, Sign
from node.records.access.state import AccessState
from node.records.access.terms import Term

UNSUBSCRIBE_PATH = "/-/unsubscribe"
UNSUBSCRIBE_S = 365 * 86_400
UNSUBSCRIBE = Form("unsubscribe", 3)
"""The token of an unsubscribe link: an account, a digest of its address, and the key of a pull
request (``pulls/muting.py``). It is no credential, and nothing else accepts it."""


def address_for(access: AccessState, login: str) -> str | None:
    """Returns the address to which mail for this account may go now. The name may be a former one.
    The caller checks that the account may read what the mail says."""
    user = access.user(access.present_owner(login))
    if user is None or user.disabled or user.mail_off:
        return None
    return user.email or None


def commit_address(access: AccessState, login: str) -> str:
    """Returns the address with which the cluster's commits credit this client. An account's mail
    address is private, so it is used only if the account has chosen it for commits."""
    user = access.user(access.present_owner(login))
    return user.commit_email if user and user.commit_email else placeholder_address(login)


def account_with(access: AccessState, address: str) -> str | None:
    """Returns the only enabled account that has this address, in any case of letters.
    An address that several accounts share names none of them."""
    holders = [found.name for found in access.find_all(Term.EMAIL, address.lower())]
    enabled = [name for name in holders if (user := access.user(name)) and not user.disabled]
    return enabled[0] if len(enabled) == 1 else None


def unsubscribe_url(
    account: str,
    address: str,
    pull_key: str,
    *,
    site_url: str,
    cluster: str,
    node: NodeId,
    now_s: int,
    sign: Sign,
) -> str:
    """Returns the link for a mail to ``address``. It works on any node for a year, as long as the
    account has that address. ``pull_key`` is empty if the mail is not about a pull request."""
    words = account, digest_of(address), pull_key
    token = UNSUBSCRIBE.seal(words, cluster, node, now_s + UNSUBSCRIBE_S, sign)
    return f"{site_url}{UNSUBSCRIBE_PATH}?token={token}"


def digest_of(address: str) -> str:
    """The digest is short, so that a link in a proxy's log fits many addresses."""
    return sha256(address.lower().encode()).hexdigest()[:6]
