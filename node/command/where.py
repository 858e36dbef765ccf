"""``gitquorum repo where``: the nodes that store a repository."""

from node.command.client import get, refuse
from node.command.output import Output
from node.command.repos import path_of, repository_name


def where(url: str, name: str, output: Output) -> None:
    found = get(url, f"{path_of(repository_name(name))}/voters")
    if not found.ok:
        raise refuse(found, name)
    body = found.body
    voters = (f"{node} (unreachable)" if node in body["unreachable"] else node for node in body["voters"])
    moving = "" if body["target"] == body["voters"] else f"; moving to {', '.join(body['target'])}"
    moving += f"; read replicas on {', '.join(body['read_replicas'])}" if body["read_replicas"] else ""
    output.result(body, f"{body['repo_id']}: {', '.join(voters)} at version {body['version']}{moving}")
