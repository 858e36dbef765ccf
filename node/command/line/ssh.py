"""``gitquorum ssh …``"""

from typing import Annotated

import typer

from node.command.line.options import At, Json, Yes, cluster_of, commands, confirm, confirm_on_terminal, home_of, url_of
from node.command.output import CommandError, Exit, Output

app = commands("Show and rotate the cluster's SSH host keys.")


@app.command("known-hosts")
def known_hosts(context: typer.Context, node: At = None, as_json: Json = False) -> None:
    """Print the lines for ~/.ssh/known_hosts: of all nodes, or of one."""
    from node.command import ssh

    urls = [url_of(context, node)] if node else [each.url for each in cluster_of(context, partial=True).load().nodes]
    ssh.known_hosts(urls, Output(as_json))


@app.command()
def rotate(
    context: typer.Context,
    finish: Annotated[bool, typer.Option("--finish", help="Drop the old keys: about 30 days after the first step.")] = False,
    now: Annotated[
        bool, typer.Option("--now", help="Replace all keys immediately, after a compromise. Clients will warn.")
    ] = False,
    yes: Yes = False,
    as_json: Json = False,
) -> None:
    """Generate new host keys. Nodes announce them alongside the old ones until --finish."""
    from node.command import ssh

    if finish and now:
        raise CommandError("--finish and --now cannot be used together", Exit.USAGE)
    home, output = home_of(context), Output(as_json)
    if now:
        ssh.replace(home, output, lambda question: yes or confirm(question, "replace them"))
    elif finish:
        confirm_on_terminal("Delete the old host keys? Clients that lack the new ones will refuse to connect.", yes=yes)
        ssh.finish(home, output)
    else:
        ssh.begin(home, output)
