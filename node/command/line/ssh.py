"""``gitquorum ssh …``"""

import typer

from node.command.line.options import At, Json, cluster_of, commands, url_of
from node.command.line.rotation import add_rotate
from node.command.output import Output

app = commands("Show and rotate the cluster's SSH host keys.")


@app.command("known-hosts")
def known_hosts(context: typer.Context, node: At = None, as_json: Json = False) -> None:
    """Print the lines for ~/.ssh/known_hosts: of all nodes, or of one."""
    from node.command.cluster import ssh

    urls = [url_of(context, node)] if node else [each.url for each in cluster_of(context, partial=True).load().nodes]
    ssh.known_hosts(urls, Output(as_json))


add_rotate(
    app,
    "ssh",
    "Generate new host keys. Nodes announce them alongside the old ones until --finish, about 30 days later.",
    "Delete the old host keys? Clients that lack the new ones will refuse to connect.",
)
