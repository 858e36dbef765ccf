"""``gitquorum ssh known-hosts``: shows the cluster's host keys."""

import sys
from collections.abc import Sequence

from node.command.client import NodeSilent, at_once, get
from node.command.output import CommandError, Exit, Output


def known_hosts(urls: Sequence[str], output: Output) -> list[str]:
    """Prints the nodes' known_hosts lines, and nothing else, to stdout. Skips an unresponsive node with a warning."""
    lines: dict[str, None] = {}
    answers = at_once(_fetch_lines, urls)
    for url, answer in zip(urls, answers, strict=True):
        if isinstance(answer, str):
            output.warning(f"{url} is left out: {answer}")
        else:
            lines |= dict.fromkeys(answer)
    if not lines:
        raise CommandError("no node returned its host keys; see: gitquorum status", Exit.UNAVAILABLE)
    if output.as_json:
        output.result(list(lines))
    else:
        sys.stdout.write("".join(f"{line}\n" for line in lines))
    return list(lines)


def _fetch_lines(url: str) -> list[str] | str:
    """A node's lines, or why it has none."""
    try:
        answer = get(url, "/-/ssh")
    except NodeSilent as error:
        return str(error)
    lines: list[str] = answer.body.get("known_hosts", [])
    return lines or ("SSH is off; ssh_port turns it on" if answer.ok else answer.reason)
