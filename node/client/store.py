"""Saved logins, in ``~/.config/gitquorum``.

logins.json        the URLs of each login; the last one is the default
gitconfig          included by the user's global git configuration
NAME.credential    user name and token in git's credential format, mode 0600
NAME.pem           the private CA, if any
"""

import json
import os
import shlex
from collections.abc import Sequence
from dataclasses import dataclass
from hashlib import sha256
from pathlib import Path

from node.client import git
from node.client.errors import CommandError, Exit
from node.common.text.files import read_json, read_text
from node.storage.files import write_private_text


@dataclass(frozen=True, slots=True)
class Login:
    """A saved login to a cluster, identified by the URLs of one or more of its nodes."""

    urls: tuple[str, ...]

    @property
    def credential_file(self) -> Path:
        return folder() / f"{sha256(self.urls[0].encode()).hexdigest()[:16]}.credential"

    @property
    def ca_file(self) -> Path:
        return self.credential_file.with_suffix(".pem")

    @property
    def token(self) -> str:
        try:
            return read_text(self.credential_file).partition("\npassword=")[2].strip()
        except FileNotFoundError:
            return ""


def folder() -> Path:
    return (
        Path(os.environ.get("XDG_CONFIG_HOME") or os.path.expanduser("~/.config")).absolute()
        / "gitquorum"
    )


def logins() -> list[Login]:
    file = folder() / "logins.json"
    try:
        return [Login(tuple(each["urls"])) for each in read_json(file) if each["urls"]]
    except OSError:  # a service account's home directory may be missing or belong to another user
        return []
    except (ValueError, KeyError, TypeError) as error:
        raise CommandError(
            f"{file} is damaged; rename it, then run: gitquorum login URL"
        ) from error


def find(url: str | None = None) -> Login | None:
    """The login for ``url``, or the default one."""
    return next((each for each in reversed(logins()) if url is None or url in each.urls), None)


def save(login: Login, user: str, token: str, ca: str) -> None:
    """Saves the login and makes it the default.
    Any existing login with one of the same URLs is replaced."""
    folder().mkdir(mode=0o700, parents=True, exist_ok=True)
    write_private_text(login.credential_file, f"username={user}\npassword={token}\n")
    if ca:
        write_private_text(login.ca_file, ca)
    else:
        login.ca_file.unlink(missing_ok=True)
    _keep([*(each for each in logins() if not set(each.urls) & set(login.urls)), login])


def replace_token(old: str, new: str) -> None:
    """Gives the new token to every login that has the old one."""
    for login in logins():
        if login.token == old:
            file = login.credential_file
            write_private_text(file, read_text(file).replace(old, new))


def remove(login: Login) -> None:
    _keep([each for each in logins() if each != login])


def configure_git() -> str:
    """Makes the global git configuration include ``gitconfig`` only while a login exists.
    Returns any error message."""
    path = str(folder() / "gitconfig")
    action = (
        ["--replace-all", "include.path", path] if logins() else ["--unset-all", "include.path"]
    )
    try:
        done = git.run("config", "--global", "--fixed-value", *action, path)
    except CommandError as error:
        return str(error)
    return done.stderr.strip() if done.returncode else ""


def _keep(kept: Sequence[Login]) -> None:
    for old in logins():
        if all(old.urls[0] != each.urls[0] for each in kept):
            old.credential_file.unlink(missing_ok=True)
            old.ca_file.unlink(missing_ok=True)
    write_private_text(
        folder() / "gitconfig",
        "# Written by gitquorum login.\n" + "".join(map(_git_settings, kept)),
    )
    write_private_text(
        folder() / "logins.json",
        json.dumps([{"urls": each.urls} for each in kept], indent=2) + "\n",
    )


def _git_settings(login: Login) -> str:
    """The empty helper disables the user's other helpers, which could offer an old token or keep
    this token after a logout."""
    helper = f'!f() {{ test "$1" != get || cat {shlex.quote(str(login.credential_file))}; }}; f'
    sections = [
        f"[credential {_quoted(url)}]\n\thelper =\n\thelper = {_quoted(helper)}\n"
        for url in login.urls
    ]
    if login.ca_file.exists():
        sections += [
            f"[http {_quoted(url)}]\n\tsslCAInfo = {_quoted(str(login.ca_file))}\n"
            for url in login.urls
        ]
    return "".join(sections)


def _quoted(text: str) -> str:
    return json.dumps(text, ensure_ascii=False)


def clean_token(text: str, source: str) -> str:
    """Strips the byte order mark and whitespace that an editor may have added to a token file."""
    token = text.removeprefix("\ufeff").strip()
    if not (token.isascii() and token.isprintable()):
        raise CommandError(
            f"{source} is not a token (invalid characters): copy the token again", Exit.USAGE
        )
    return token
