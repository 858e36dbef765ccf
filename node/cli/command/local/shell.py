"""``gitquorum env``: prints the settings that a shell needs to use the cluster, for the shell to
evaluate.

No secret is printed, because every child process and many CI logs can see the environment. Git
finds the token in the cluster's folder (``git_credentials.py``).
"""

import os
import shlex
import shutil
import sys
from pathlib import Path
from typing import Annotated, Any

from node.cli.client import git
from node.cli.client.connection.urls import is_loopback
from node.cli.client.errors import CommandError
from node.cli.client.git import settings_environment
from node.cli.client.rest import NodeSilent
from node.cli.command.options import From
from node.cli.command.output import Output
from node.cli.deploy.local import account, git_credentials
from node.cli.deploy.local.home import Home


def env(
    home: Home, program: Annotated[Path, From(lambda: Path(sys.argv[0]))], output: Output
) -> dict[str, Any]:
    """Print shell settings for the local cluster: eval "$(gitquorum env)"."""
    cluster = home.load()
    if cluster.account and not account.has_token(home):  # the token is missing or revoked
        try:
            account.renew(home)
        except (CommandError, NodeSilent) as error:
            output.warning(f"git has no token: {error}; run it again when the cluster is up")
    given = {"GITQUORUM_HOME": str(home.folder)}
    if cluster.account:
        given |= settings_environment(git_credentials.settings(home), os.environ)
    given |= _without_proxy(cluster.nodes[0].url)
    folder = _folder_of(program)
    path = os.environ.get("PATH", "")
    if str(folder) not in path.split(os.pathsep):
        given = {"PATH": f"{folder}{os.pathsep}{path}", **given}
    if output.as_json:
        output.result(given)
    else:
        sys.stdout.write(
            "".join(f"export {name}={shlex.quote(value)}\n" for name, value in given.items())
        )
    return given


def _without_proxy(url: str) -> dict[str, str]:
    """git and curl send even requests for 127.0.0.1 to a proxy, unless ``no_proxy`` lists it."""
    if not is_loopback(url) or not _has_proxy(url):
        return {}
    listed = os.environ.get("no_proxy") or os.environ.get("NO_PROXY") or ""
    if listed == "*":
        return {}
    hosts = dict.fromkeys([*listed.replace(",", " ").split(), "127.0.0.1", "localhost"])
    return dict.fromkeys(("no_proxy", "NO_PROXY"), ",".join(hosts))


def _has_proxy(url: str) -> bool:
    if any(name.lower() in ("http_proxy", "all_proxy") for name in os.environ):
        return True
    return bool(git.run("config", "--get-urlmatch", "http.proxy", url).stdout.strip())


def _folder_of(program: Path) -> Path:
    """Returns the folder that contains ``gitquorum``, even if the program was started as
    ``python -m node``."""
    if program.name != "gitquorum":
        return Path(sys.executable).parent
    found = program if program.parent != Path() else Path(shutil.which(program.name) or program)
    return found.parent.absolute()
