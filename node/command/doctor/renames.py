"""Finds accounts and groups whose rename is unfinished."""

from contextlib import suppress

from node.answers.names import RenamePage
from node.command.client import NodeSilent, get_pages
from node.command.doctor.check import Check, Statuses
from node.command.output import CommandError


def finished(statuses: Statuses) -> list[Check]:
    url, found = next((node.url for node, state in statuses.items() if state["ready"]), ""), list[Check]()
    with suppress(NodeSilent, CommandError):  # other checks report a silent node, and older releases lack this route
        for page in get_pages(url, "/-/renames?limit=1000", "renames cannot be listed", RenamePage) if url else ():
            for each in page["renames"]:
                detail = f"{each['former']} is now {each['name']}, but repositories or records still use the former name"
                command = f"gitquorum {each['kind']} rename {each['former']} {each['name']}"
                found.append(Check("rename", "problem", detail, command, (command,)))
    return found
