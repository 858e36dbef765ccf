"""The last step of ``setup``: creates the first admin, and prints how to add machines, sign in and
clone."""

import shlex
from typing import Any
from urllib.parse import urlsplit

from cryptography.hazmat.primitives.serialization import Encoding

from node.cli.client import tokens
from node.cli.client.connection.trust import fingerprint_of
from node.cli.client.nodes import survey
from node.cli.client.records import change
from node.cli.client.rest import get
from node.cli.client.restoration import restoration_at, takeover_advice
from node.cli.command.output import Output
from node.cli.command.setup.restoring import Invited
from node.cli.deploy import authority
from node.cli.deploy.local.home import ClusterNode
from node.cli.deploy.setup.folder import Record
from node.common.answers.access import AccessPage
from node.common.answers.nodes import Ssh
from node.common.crypto.authority import read_authorities, read_certificates
from node.common.platform.installation import NODE_FOLDER
from node.service.checks.copies import copies_of
from node.storage.reset import FORMER

EXAMPLE = "web"


def summarize(
    node: ClusterNode, record: Record, notes: list[str], output: Output, invited: list[Invited]
) -> None:
    """The token is made last and printed at once.
    If a run ends between the two, the next run replaces the token."""
    listed = survey(node.url)
    nodes = listed["nodes"]
    copies = copies_of(listed)
    peers = [
        each["url"]
        for each in nodes
        if each["state"] == "active" and each["reachable"] and each["node_id"] != node.id
    ]
    urls = [node.url, *peers]
    admin = record.arguments.get("--admin") or _first_admin(node.url)
    fingerprint = _fingerprint(node)
    ssh = get(node.url, "/-/ssh").body_as(Ssh).get("url")
    login = ["gitquorum", "login", *urls]
    if fingerprint:
        login += ["--ca-fingerprint", fingerprint]

    takeover = takeover_advice(restoration_at(node.url)) if "--restore" in record.arguments else ""

    token = None
    if record.arguments.get("--admin") and not record.finished:
        token = _make_admin(node.url, admin)

    result = {
        "node_id": node.id,
        "url": node.url,
        "config": str(node.config),
        "nodes": len(nodes),
        "copies_warning": copies and str(copies),
        "admin": admin,
        "ca_fingerprint": fingerprint,
        "login": shlex.join(login),
        "clone_url": f"{node.url}/{admin}/{EXAMPLE}.git",
        "ssh_url": f"{ssh}/{admin}/{EXAMPLE}.git" if ssh else None,
        "notes": notes,
        "invitations": invited,
        "awaits_takeover": bool(takeover),
        "token": token,
    }
    text = _text(result) + _joins(invited, force=(node.folder / FORMER).exists())
    output.result(result, f"{text}\n\n{takeover}" if takeover else text)
    for note in notes:
        output.warning(note)


def _make_admin(url: str, name: str) -> str:
    again = "gitquorum setup"
    change(
        url,
        {name: {"kind": "user", "admin": True}},
        f"{name} was not added; try again with: {again}",
        check_with=again,
    )
    return tokens.issue(url, name, tokens.FIRST, "all", tokens.ACCOUNT_DAYS, replace=True)["token"]


def _first_admin(url: str) -> str:
    records = get(url, "/access?limit=100").body_as(AccessPage).get("records", {})
    for name, each in records.items():
        if each.get("admin") and not each.get("disabled"):
            return name
    return "OWNER"


def _fingerprint(node: ClusterNode) -> str | None:
    """Returns the fingerprint of the cluster's CA that has issued the node's certificate, if
    any."""
    if not authority.in_use(node.folder):
        return None
    certificate = read_certificates(node.folder / authority.CERTIFICATE)[0]
    issuer = next(each for each in read_authorities(node.folder) if each.has_issued(certificate))
    return fingerprint_of(issuer.certificate.public_bytes(Encoding.PEM).decode())


def _joins(invited: list[Invited], *, force: bool) -> str:
    """If this machine had a node of the lost cluster, the others probably have one too."""
    option = " --force" if force else ""
    lines = (
        (
            f"# on {urlsplit(each['url']).hostname}\n"
            f"gitquorum setup --join {each['invitation']}{option}"
        )
        for each in invited
    )
    head = (
        "\n\nRun this as root on the other machines within 30 minutes. For new invitations, run: "
        "gitquorum setup\n"
    )
    return head + "\n".join(lines) if invited else ""


def _text(result: dict[str, Any]) -> str:
    admin = result["admin"]
    lines = [f"{result['node_id']} is running at {result['url']}", ""]
    if result["copies_warning"]:
        lines += [f"For now, {result['copies_warning']}", ""]
    if result["token"]:
        lines += [
            f"{admin} is the cluster's admin. This token is shown only once:",
            f"  Token: {result['token']}",
            "",
        ]
    lines += [
        f"On your own machine, sign in with {admin}'s token, and create a repository:",
        f"  {result['login']}",
        f"  gitquorum repo create {admin}/{EXAMPLE}",
        f"  git clone {result['clone_url']}",
    ]
    if result["ssh_url"]:
        lines.append(f"After gitquorum key add, you can also use {result['ssh_url']}")
    if not result["token"]:
        # A saved login may have expired.
        create = f"gitquorum -C {NODE_FOLDER} token create spare --user {admin} --may all"
        lines.append(f"If the token is lost, make another one here: {create}")
    return "\n".join(lines)
