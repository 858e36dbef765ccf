"""Gives the source's token to git and git-lfs.

A credential helper reads the token from the environment, and applies only to the source's origin. The token therefore appears
on no command line and in no file, and neither a redirect nor a committed ``.lfsconfig`` can send it to another host.
"""

from urllib.parse import urlsplit

from node.command.repo.importing.hosts.api import TOKEN_VARIABLE
from node.command.repo.importing.hosts.listing import GITHUB, Host

_TOKEN = f"""$(printf %s "${TOKEN_VARIABLE}" | LC_ALL=C tr -cd '!-~')"""
"""A shell expression for the token. Like ``clean_token``, it strips any byte order mark or whitespace added by an editor."""


def git_settings(host: Host) -> list[tuple[str, str]]:
    """The first, empty entry disables the user's own credential helpers, so that they cannot store the token."""
    parts, user = urlsplit(host.web), "x-access-token" if host.product == GITHUB else "oauth2"
    name = f"credential.{parts.scheme}://{parts.netloc}.helper"
    return [(name, ""), (name, f'!f() {{ test "$1" != get || printf "username={user}\\npassword=%s\\n" "{_TOKEN}"; }}; f')]
