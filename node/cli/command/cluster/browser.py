"""``gitquorum open``: opens the web UI, signed in as operator for an hour.
This needs no majority and no account."""

import os
import sys
import webbrowser
from html import escape
from typing import Annotated
from urllib.parse import quote

import typer

from node.cli.client.errors import CommandError, Exit
from node.cli.client.rest import get
from node.cli.command.options import NodeUrl
from node.cli.command.output import Output
from node.cli.deploy.credential_store import CredentialStore
from node.cli.deploy.local.home import Home
from node.protocol.model.names import NameRefused, RepositoryName
from node.storage.files import write_private_text


def open_page(
    home: Home,
    url: NodeUrl,
    output: Output,
    repository: Annotated[
        str,
        typer.Argument(
            metavar="OWNER/REPO",
            description="The repository to open. Default: the list of repositories.",
        ),
    ] = "",
) -> None:
    """Open the web UI in a browser, signed in as operator for an hour."""
    try:
        path = f"/{RepositoryName.parse(repository)}" if repository else "/"
    except NameRefused as error:
        raise CommandError(str(error), Exit.USAGE) from error
    get(url, "/livez", timeout_s=5.0)
    word = CredentialStore(home).sign_in_code(url)
    address = f"{url}/-/sign-in?next={quote(path)}#{word}" if word else url + path
    if word:
        output.progress("this address signs you in as operator; it works for a minute")
    output.result({"url": address}, address)
    if not output.as_json and _has_a_screen():
        webbrowser.open(_leading_to(home, address) if word else address)


def _has_a_screen() -> bool:
    return sys.stdout.isatty() and (
        sys.platform in ("darwin", "win32")
        or any(map(os.environ.get, ("DISPLAY", "WAYLAND_DISPLAY", "BROWSER")))
    )


def _leading_to(home: Home, address: str) -> str:
    """Writes a private file that redirects to ``address``, so that the secret does not appear on
    the browser's command line."""
    file = home.folder / "open.html"
    write_private_text(
        file, f'<!doctype html><meta http-equiv="refresh" content="0; url={escape(address)}">\n'
    )
    return file.as_uri()
