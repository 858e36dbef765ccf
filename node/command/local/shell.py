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

from node.client.errors import CommandError
from node.client.git import settings_environment
from node.client.rest import NodeSilent
from node.command.local import account, git_credentials
from node.command.local.home import Home
from node.command.options import From
from node.command.output import Output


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


def _folder_of(program: Path) -> Path:
    """Returns the folder that contains ``gitquorum``, even if the program was started as
    ``python -m node``."""
    if program.name != "gitquorum":
        return Path(sys.executable).parent
    found = program if program.parent != Path() else Path(shutil.which(program.name) or program)
    return found.parent.absolute()
