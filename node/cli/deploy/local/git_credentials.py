"""Stores the user's git token in the cluster's folder, and provides the settings that let git find
the token.

Git's own ``credential-store`` reads and writes the file. The settings are passed in the environment
(``GIT_CONFIG_COUNT``), so no configuration file changes. The environment holds no secret. There are
two settings for each node's URL:

- an empty helper, which disables the user's other helpers, so that they neither save this token nor
  offer an old one;
- ``store`` with this file. It applies only to that URL, so passwords for other sites never end up
  in the file.
"""

import shlex
from collections.abc import Mapping
from urllib.parse import urlsplit

from node.cli.client import git
from node.cli.client.errors import CommandError
from node.cli.deploy.local.home import Cluster, Home


def settings(home: Home) -> list[tuple[str, str]]:
    """Returns the (name, value) git settings that locate the user's token.
    The list is empty if the user has no account."""
    cluster = home.load()
    if not cluster.account:
        return []
    store = f"store --file={shlex.quote(str(home.credentials))}"
    return [
        (f"credential.{node.url}.helper", value) for node in cluster.nodes for value in ("", store)
    ]


def store(home: Home, cluster: Cluster, secret: str) -> None:
    """Stores the token for each node's address.
    Replaces existing tokens, because git uses the first token that it finds."""
    for node in cluster.nodes:
        _git(home, "erase", _address(node.url))
        _git(home, "store", {**_address(node.url), "username": cluster.account, "password": secret})


def secrets(home: Home) -> list[str]:
    """Returns git's stored token for each node, or an empty string where the token belongs to
    another user. That happens when git discards a rejected token and then stores the credentials
    typed at its prompt."""
    if not home.credentials.is_file():
        return [""]
    cluster = home.load()
    mine = f"username={cluster.account}\npassword="
    found = [_git(home, "get", _address(node.url)) for node in cluster.nodes]
    return [said.partition(mine)[2].partition("\n")[0] for said in found]


def _address(url: str) -> dict[str, str]:
    parts = urlsplit(url)
    return {"protocol": parts.scheme, "host": parts.netloc}


def _git(home: Home, what: str, fields: Mapping[str, str]) -> str:
    """Runs ``git credential-store``, which creates the file with mode 0600. The secret is piped,
    never on a command line."""
    asked = "".join(f"{name}={value}\n" for name, value in fields.items()) + "\n"
    done = git.run("credential-store", f"--file={home.credentials}", what, given=asked)
    if done.returncode != 0:
        raise CommandError(
            f"git cannot use {home.credentials}: {done.stderr.strip() or 'no reason given'}"
        )
    return done.stdout
