"""Reads how pull requests are merged. Functions raise ``CommandError`` and ``NodeSilent``."""

from typing import Any

from node.cli.client.records import record
from node.cli.client.rest import get
from node.records.access.merge_methods import GITHUB_FIELDS, METHODS, other_than
from node.records.access.merge_settings import MergeSettings


def of_repository(url: str, name: str) -> MergeSettings:
    """Includes the owner's settings, whose record a repository's admin may not read."""
    answer = get(url, f"/api/v3/repos/{name}")
    shown = answer.require(f"the merge settings of {name} cannot be read", dict[str, Any])
    methods = tuple(each for each in METHODS if shown[GITHUB_FIELDS[each]])
    return MergeSettings(methods, shown["delete_branch_on_merge"])


def of_owner(url: str, name: str) -> MergeSettings:
    found = record(url, name, entries=False)
    methods = other_than(found.get("forbidden_methods", ()))
    return MergeSettings(methods, found.get("delete_merged_branches", False))
