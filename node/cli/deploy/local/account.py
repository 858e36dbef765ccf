"""Creates the first account of a local cluster: an admin account for the user who runs ``up``.

``cluster.json`` records the account's name, so it is created only once. Its token is stored in
``git-credentials`` (``git_credentials.py``), and is reissued if it goes missing.
"""

import getpass
from dataclasses import replace

from node.cli.client import tokens
from node.cli.client.errors import CommandError, Exit
from node.cli.client.records import change, owner_name
from node.cli.client.rest import NodeSilent, first_alive, get, request
from node.cli.deploy.local import git_credentials
from node.cli.deploy.local.home import Cluster, Home
from node.common.answers.access import AccessPage, WhoAmI
from node.protocol.model.names import NameRefused, check_owner
from node.records.access.records import RESERVED

OTHERWISE = "first"
"""The fallback account name, for when the user's login name cannot be used."""


def first(home: Home, cluster: Cluster, wanted: str | None) -> Cluster:
    """Creates the account, unless it exists or the cluster needs none. ``wanted`` is the name from
    the command line.

    Raises:
        CommandError: USAGE if the name is invalid, or the first account already has another name.
    """
    url = cluster.nodes[0].url
    if (
        cluster.account and get(url, "/access?limit=1").body_as(AccessPage).get("records") != {}
    ):  # there are no records if all disks were lost
        if wanted not in (None, cluster.account):
            raise CommandError(
                f"the first account is already {cluster.account}; to add {wanted}, run: "
                f"gitquorum user add {wanted} --admin",
                Exit.USAGE,
            )
        return cluster
    if get(url, "/whoami").body_as(WhoAmI).get("access") != "tokens":
        return cluster
    name = owner_name(wanted) if wanted is not None else cluster.account or _own_name()
    failed = "the cluster runs, but you have no account yet; try again: gitquorum up"
    change(url, {name: {"kind": "user", "admin": True}}, failed, check_with="gitquorum user list")
    made = replace(cluster, account=name)
    _issue(home, made)
    home.save(made)  # save last, because the next run treats a saved account as fully set up
    return made


def has_token(home: Home) -> bool:
    """Whether git's stored token is accepted by a node.
    If no node answers, the token is assumed to be valid."""
    found = git_credentials.secrets(home)
    if "" in found:
        return False
    try:
        url = first_alive(node.url for node in home.load().nodes)
        return (
            request(url, "GET", "/whoami", headers={"Authorization": f"Bearer {found[0]}"}).status
            != 401
        )
    except CommandError, NodeSilent:
        return True


def renew(home: Home) -> None:
    """Replaces git's missing token with a newly issued token."""
    _issue(home, home.load())


def _issue(home: Home, cluster: Cluster) -> None:
    url = first_alive(node.url for node in cluster.nodes)
    token = tokens.issue(
        url, cluster.account, tokens.FIRST, "all", tokens.ACCOUNT_DAYS, replace=True
    )
    git_credentials.store(home, cluster, token["token"])


def _own_name() -> str:
    try:
        name = getpass.getuser().lower()
        check_owner(name)
    except NameRefused, KeyError, OSError:
        return OTHERWISE
    return OTHERWISE if name in RESERVED else name
