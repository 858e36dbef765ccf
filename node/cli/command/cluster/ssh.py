"""``gitquorum ssh known-hosts``: prints the cluster's host keys, and nothing else, to stdout."""

import sys
from typing import Annotated

import typer

from node.cli.client.errors import CommandError, Exit
from node.cli.client.rest import NodeSilent, at_once, get
from node.cli.command.options import At, From, cluster_of, url_of
from node.cli.command.output import Output
from node.common.answers.nodes import Ssh


def _urls(context: typer.Context, node: At) -> list[str]:
    if node:
        return [url_of(context, node)]
    cluster = cluster_of(context, partial=True).load()
    return [each.url for each in cluster.nodes]


def known_hosts(urls: Annotated[list[str], From(_urls)], output: Output) -> None:
    """Print the ~/.ssh/known_hosts lines for all nodes, or for the node given by --node."""
    lines: dict[str, None] = {}
    answers = at_once(_fetch_lines, urls)
    for url, answer in zip(urls, answers, strict=True):
        if isinstance(answer, str):
            output.warning(f"{url} is left out: {answer}")
        else:
            lines |= dict.fromkeys(answer)
    if not lines:
        raise CommandError(
            "no node returned its host keys; see: gitquorum status", Exit.UNAVAILABLE
        )
    if output.as_json:
        output.result(list(lines))
    else:
        sys.stdout.write("".join(f"{line}\n" for line in lines))


def _fetch_lines(url: str) -> list[str] | str:
    """Returns a node's ``known_hosts`` lines, or the reason why there are none."""
    try:
        answer = get(url, "/-/ssh")
    except NodeSilent as error:
        return str(error)
    lines = answer.body_as(Ssh).get("known_hosts", [])
    return lines or ("SSH is off; ssh_port turns it on" if answer.ok else answer.reason)
