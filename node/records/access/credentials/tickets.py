"""A ticket lets git-lfs read, or read and write, one repository for an hour. Every request also
checks the credential that the ticket was issued for. Only the repository's Git LFS endpoints accept
the ticket. These endpoints also serve large files from the repository's forks and parents, if the
credential may read those repositories (L3)."""

from node.protocol.model.ids import NodeId, RepoId
from node.protocol.model.times import Now
from node.records.access.credentials.signed import Form, Sign, Verify
from node.records.access.rules import UNDECIDED_EXPIRY, Credential, Right

PREFIX = "gqs_"
LIFETIME_S = 3600

_FORM = Form("ticket", 5)


def issue(
    by: Credential,
    repository: RepoId,
    right: Right,
    cluster: str,
    node: NodeId,
    now_s: int,
    sign: Sign,
) -> str:
    """Issues a ticket for a token, an SSH key or an operator. Returns an empty string for a login
    or another ticket, because the new ticket could outlive that credential."""
    if by.only or not (by.sha256 or by.key or by.operator):
        return ""
    words = by.sha256, by.key, by.operator or "", repository, right.name
    return PREFIX + _FORM.seal(words, cluster, node, now_s + LIFETIME_S, sign)


def credential(ticket: str, cluster: str, now: Now, verify: Verify) -> Credential:
    payload = _FORM.open(ticket.removeprefix(PREFIX), cluster, now.earliest_ms, verify)
    if payload is None:
        return Credential(
            flaw="this ticket has expired, or is not from this cluster: run the command again"
        )
    if not now.ahead(payload.ends_ms):
        return Credential(unsure=UNDECIDED_EXPIRY)
    sha256, key, operator, repository, right = payload.words
    return Credential(
        sha256,
        NodeId(operator) if operator else None,
        key=key,
        only=(RepoId(repository), Right[right]),
    )
