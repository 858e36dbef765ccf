"""``gitquorum upgrade …``"""

import typer

from node.command.line.options import At, Json, Yes, commands, confirm_on_terminal, home_of, url_of
from node.command.output import Output

app = commands("Show the versions of the nodes, and finish a rolling upgrade.")


@app.command()
def status(context: typer.Context, node: At = None, as_json: Json = False) -> None:
    """Show the version and level of every node, and whether the upgrade can be finalized."""
    from node.command.cluster import upgrade

    upgrade.status(_urls(context, node), Output(as_json))


@app.command()
def finalize(context: typer.Context, yes: Yes = False, node: At = None, as_json: Json = False) -> None:
    """Raise the cluster level, which enables the features of the new version.

    Every node must be up and run the new version. Afterwards no node can go back to an older one, so make a backup first.
    The command is safe to repeat. On a terminal it asks for confirmation.
    """
    from node.command.cluster import upgrade

    upgrade.finalize(_urls(context, node), Output(as_json), lambda question: confirm_on_terminal(question, yes=yes))


def _urls(context: typer.Context, node: str | None) -> list[str]:
    home = home_of(context)
    if node is None and (home.exists or home.config.is_file()):
        return [each.url for each in home.load().nodes]
    return [url_of(context, node)]
