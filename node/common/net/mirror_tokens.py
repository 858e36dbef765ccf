"""Sends a token to a mirror's target, and quotes that host's answers without it."""

from base64 import b64encode

from node.common.text.printable import printable

LENGTH_MAX = 300
USER = "x-access-token"
"""GitHub needs this user name for an app's token. It is sent unless the URL has another."""


def authorization(token: str, user: str = "") -> str:
    """Returns the ``Authorization`` header with which git and git-lfs send a token."""
    return f"Basic {b64encode(f'{user or USER}:{token}'.encode()).decode()}"


def quoted(text: str, token: str, user: str = "") -> str:
    """Returns one short, printable line. The host may have repeated the token, which is removed."""
    for secret in (authorization(token, user).removeprefix("Basic "), token):
        text = text.replace(secret, "(token)")
    line = " ".join(text.split()).encode(errors="backslashreplace").decode()
    return printable(line if len(line) <= LENGTH_MAX else f"{line[:LENGTH_MAX]}…")
