"""``gitquorum node remove``: removes a node for good, and tells the operator which secrets its
machine still holds."""

from contextlib import suppress
from urllib.parse import quote

from node.cli.client.nodes import PATH, PartlyChecked, call, resolve, survey
from node.cli.command.cluster.nodes import OtherNodeUrl, show
from node.cli.command.options import Confirm, NodeName
from node.cli.command.output import Output
from node.cli.deploy.local.grow import forget
from node.cli.deploy.local.home import Home
from node.common.answers.members import ListedNodes


def remove(url: OtherNodeUrl, name: NodeName, home: Home, output: Output, confirm: Confirm) -> None:
    """Permanently remove a node that is drained or gone, or revoke an invitation."""
    name = resolve(url, name)
    confirm(f"A removed node cannot return under its name or key. Remove {name}?")
    only_invited = name in survey(url)["invited"]
    listed = _removed(url, name, output)
    output.progress(f"{name} is removed")
    if home.exists and home.has_node(url):
        forget(home, name, output)
    show(listed, output)
    if not only_invited:
        output.warning(_remaining_secrets(name, tls=url.startswith("https:")))


def _removed(url: str, name: str, output: Output) -> ListedNodes:
    """Repeats the request until the node has checked every repository."""
    while True:
        with suppress(PartlyChecked):
            return call(
                url,
                "DELETE",
                f"{PATH}/{quote(name, safe='')}",
                f"cannot remove {name}",
                ListedNodes,
            )
        output.progress(f"still checking that {name} votes on no repository …")


def _remaining_secrets(node: str, *, tls: bool) -> str:
    lines = [
        (
            f"The key of {node} is retired, but its machine still holds the shared keys. "
            "Unless you erase its disk, replace them:"
        ),
    ]
    if tls:
        lines.append(
            "  gitquorum ca rotate      # with the key of the cluster's CA, "
            "it can pose as any node to clients"
        )
    lines += [
        (
            "  gitquorum ssh rotate     # with the host keys, "
            "it can pose as the cluster to SSH clients"
        ),
        "  gitquorum hook rotate    # with the webhook key, it can forge events",
        (
            "If a rotation is in progress, it has the new key too: finish that rotation, "
            "and start another."
        ),
        (
            "It also has any broker and bucket credentials; "
            "see: gitquorum manual run/keys#after-a-machine-is-lost-or-stolen"
        ),
    ]
    return "\n".join(lines)
