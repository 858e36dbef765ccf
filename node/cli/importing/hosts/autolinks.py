"""Copies the autolinks of a repository on GitHub, which shows them only to its admins.
They are copied once, by the run that creates the repository, so later changes here are kept."""

from msgspec import Struct

from node.cli.client.errors import CommandError
from node.cli.importing.hosts.api import SourceApi
from node.cli.importing.hosts.listing import GITHUB, Host
from node.cli.importing.hosts.plan import Move
from node.cli.importing.settings import set_settings
from node.records.access.autolinks import Autolink, check_autolinks


class _Listed(Struct):
    key_prefix: str
    url_template: str
    is_alphanumeric: bool = True


def copy(url: str, host: Host, api: SourceApi, move: Move) -> None:
    """An autolink that cannot be copied does not fail the import. The move gets a note."""
    if host.product != GITHUB or not api.token:
        return
    try:
        wanted = _storable(_at_source(host, api, move), move)
        patch = {key: {"url": each.url, "numeric": each.numeric} for key, each in wanted.items()}
        set_settings(url, move.name, {"autolinks": patch or None})
    except CommandError as error:
        move.notes.append(f"left out: its autolinks: {error}")


def _at_source(host: Host, api: SourceApi, move: Move) -> list[_Listed]:
    found = api.get(f"{host.api_url(move.hosted.path)}/autolinks")
    if found.status in (403, 404):  # the token is not an admin's, or the plan has no autolinks
        return []
    return found.require(list[_Listed], "a list of autolinks")


def _storable(listed: list[_Listed], move: Move) -> dict[str, Autolink]:
    kept: dict[str, Autolink] = {}
    for each in listed:
        more = kept | {each.key_prefix: Autolink(each.url_template, not each.is_alphanumeric)}
        try:
            check_autolinks(more)
        except ValueError as error:
            move.notes.append(f"left out: the autolink {each.key_prefix!r}: {error}")
        else:
            kept = more
    return kept
