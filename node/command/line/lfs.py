"""``gitquorum lfs …``"""

from typing import Annotated

import typer

from node.command.line.options import At, Json, RepoName, commands, url_of
from node.command.output import Output

app = commands("Administer Git LFS files and locks. For daily work, use git lfs.")


@app.command()
def unlock(
    context: typer.Context,
    name: RepoName,
    path: Annotated[str, typer.Argument(help="As git lfs locks shows it.")],
    node: At = None,
    as_json: Json = False,
) -> None:
    """Remove any user's lock. Requires a token with the admin role on the repository."""
    from node.command import lfs

    lfs.unlock(url_of(context, node), name, path, Output(as_json))


@app.command()
def prune(
    context: typer.Context,
    yes: Annotated[bool, typer.Option("--yes", help="Delete them.")] = False,
    node: At = None,
    as_json: Json = False,
) -> None:
    """List unreferenced files in the bucket that are older than a day. All nodes must be up."""
    from node.command import lfs

    lfs.prune(url_of(context, node), Output(as_json), delete=yes)
