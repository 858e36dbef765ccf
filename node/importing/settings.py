"""Reads and changes the settings of an imported repository.
Functions raise ``CommandError`` and ``NodeSilent``."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager

from node.access.visibility import Visibility
from node.client.records import change, record
from node.client.repositories import path_of, repository_name
from node.client.rest import get


def set_settings(url: str, name: str, settings: Mapping[str, object]) -> None:
    """``None`` leaves a setting unchanged."""
    wanted = {key: value for key, value in settings.items() if value is not None}
    if wanted:
        failed = f"the settings of {name} were not changed"
        change(
            url,
            {repository_name(name).key: wanted},
            failed,
            check_with=f"gitquorum repo access {name}",
        )


def visibility_of(url: str, name: str) -> Visibility:
    repository = repository_name(name)
    answer = get(url, f"{path_of(repository)}/access")
    answer.require("the repository exists already, and its settings cannot be read")
    settings = record(url, repository.key, entries=False)
    if settings.get("public"):
        return "public"
    return "internal" if settings.get("internal") else "private"


@contextmanager
def unarchived(url: str, name: str) -> Iterator[None]:
    """Temporarily unarchives the repository for writing."""
    if not record(url, repository_name(name).key).get("archived"):
        yield
        return
    set_settings(url, name, {"archived": False})
    try:
        yield
    finally:
        set_settings(url, name, {"archived": True})
