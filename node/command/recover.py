"""``gitquorum repo recover``: continues a repository from one node's copy, after a majority of its voters is lost."""

import time
from collections.abc import Mapping
from typing import Any

from node.command import nodes
from node.command.client import refuse, request
from node.command.output import CommandError, Exit, Output
from node.command.repos import repository_name

POLL_S = 1.0
REQUEST_S = 300.0
COPY_S = 3600.0


def recover(url: str, name: str, source: str, output: Output, *, accept_loss: bool) -> None:
    """A dry run unless ``accept_loss``."""
    repository_name(name)
    urls = {each["node_id"]: each["url"] for each in nodes.survey(url)["nodes"]}
    if (source := nodes.resolve(url, source)) not in urls:
        raise CommandError(f"there is no node {source}; the nodes are {', '.join(urls)}", Exit.USAGE)
    report = recovered(urls[source], name, output, accept_loss=accept_loss)
    output.result(report, _text(name, source, report))


def recovered(url: str, name: str, output: Output, *, accept_loss: bool) -> dict[str, Any]:
    """Returns the last report of the node at ``url``, whose copy continues."""
    body = {"repo_id": str(repository_name(name)), "accept_loss": accept_loss}

    def step() -> dict[str, Any]:
        answer = request(url, "POST", "/-/recover", body=body, timeout_s=REQUEST_S)
        if not answer.ok:
            raise refuse(answer, f"cannot recover {name}")
        return dict(answer.body)

    report, give_up_at = step(), time.monotonic() + COPY_S
    if report["state"] == "copying":
        output.progress(f"copying {name} to other nodes")
    while report["state"] == "copying":
        if time.monotonic() > give_up_at:
            raise CommandError("still copying; check 'gitquorum node list', and run this command again", Exit.UNAVAILABLE)
        time.sleep(POLL_S)
        report = step()
    return report


def _text(name: str, source: str, report: Mapping[str, Any]) -> str:
    lines = [f"{name}: no answer from {', '.join(report['lost_voters'])}"]
    if report["new_id"]:
        lines.append(f"kept: version {report['version']} from {source} (refs: {report['refs']:,})")
        lines.append("lost: any later push, the record of past pushes, and LFS locks")
    else:
        lines.append("lost: everything; the name becomes free")
    if report["refs_in_doubt"]:
        lines.append(f"lost: a push to {', '.join(report['refs_in_doubt'])}, which may have been acknowledged")
    if report["missing_files"]:
        lines.append(f"lost: large files that {source} lacks ({report['missing_files']:,})")
    lines.append("done" if report["state"] == "done" else "nothing was changed; to do it, add --accept-loss")
    return "\n".join(lines)
