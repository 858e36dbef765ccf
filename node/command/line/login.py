"""``gitquorum login``, ``whoami`` and ``logout``"""

from pathlib import Path
from typing import Annotated

import typer

from node.command.line.options import At, Json, home_of, url_of
from node.command.output import Output


def login(
    context: typer.Context,
    urls: Annotated[list[str], typer.Argument(help="URL of a node. Name several nodes for failover.", metavar="URL...")],
    ca_file: Annotated[
        Path | None, typer.Option(help="Certificate of a private CA to trust for this cluster.", exists=True, dir_okay=False)
    ] = None,
    plaintext: Annotated[bool, typer.Option("--plaintext", help="Allow an http:// URL on another machine.")] = False,
    as_json: Json = False,
) -> None:
    """Sign in to a cluster, for both gitquorum and git.

    Prompts for a token, or reads it from standard input or GITQUORUM_TOKEN. Saves it in ~/.config/gitquorum.
    """
    from node.command.remote.login import login as sign_in

    output = Output(as_json)
    sign_in(urls, ca_file, output, plaintext=plaintext)
    if not context.obj.uses_login:
        output.warning(f"the cluster folder {home_of(context).folder} takes precedence here; override it with GITQUORUM_NODE")


def whoami(context: typer.Context, node: At = None, as_json: Json = False) -> None:
    """Show your account and token, and the cluster that commands use."""
    from node.command.remote.login import whoami as show

    show(url_of(context, node), Output(as_json))


def logout(
    url: Annotated[str | None, typer.Argument(help="Default: the most recent login.", metavar="[URL]")] = None,
    as_json: Json = False,
) -> None:
    """Remove a saved login from this machine. Does not revoke the token."""
    from node.command.remote.login import logout as sign_out

    sign_out(url, Output(as_json))
