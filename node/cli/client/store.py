"""Saved logins, in ``~/.config/gitquorum``, or on Windows in the user's ``AppData/Local``.

logins.json        the URLs and the proxy of each login; the last one is the default
gitconfig          included by the user's global git configuration
NAME.credential    user name and token in git's credential format, mode 0600
NAME.pem           the private CA, if any
"""

import json
import os
import shlex
import sys
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from hashlib import sha256
from pathlib import Path
from typing import Any

from node.cli.client import git
from node.cli.client.connection.urls import is_loopback
from node.cli.client.errors import CommandError, Exit
from node.common.platform.users import config_folder
from node.common.text.files import read_json, read_text
from node.storage.files import write_private_text
from node.storage.gitignore import ignore_folder


@dataclass(frozen=True, slots=True)
class Login:
    """A saved login to a cluster, identified by the URLs of one or more of its nodes."""

    urls: tuple[str, ...]
    proxy: str = field(default="", repr=False)
    """The URL of the proxy, with its password."""

    @property
    def credential_file(self) -> Path:
        return config_folder() / f"{sha256(self.urls[0].encode()).hexdigest()[:16]}.credential"

    @property
    def ca_file(self) -> Path:
        return self.credential_file.with_suffix(".pem")

    @property
    def token(self) -> str:
        try:
            return read_text(self.credential_file).partition("\npassword=")[2].strip()
        except FileNotFoundError:
            return ""


def logins() -> list[Login]:
    file = config_folder() / "logins.json"
    try:
        return [_parsed(each) for each in read_json(file) if each["urls"]]
    except OSError:  # a service account's home directory may be missing or belong to another user
        return []
    except (ValueError, KeyError, TypeError) as error:
        raise CommandError(
            f"{file} is damaged; rename it, then run: gitquorum login URL"
        ) from error


def _parsed(saved: dict[str, Any]) -> Login:
    urls = saved["urls"]
    proxy = saved.get("proxy", "")
    if not isinstance(urls, list) or not all(isinstance(each, str) for each in (*urls, proxy)):
        raise TypeError("a URL is not a string")
    return Login(tuple(urls), proxy)


def _saved(login: Login) -> dict[str, Any]:
    return {"urls": login.urls, "proxy": login.proxy} if login.proxy else {"urls": login.urls}


def find(url: str | None = None) -> Login | None:
    """The login for ``url``, or the default one."""
    return next((each for each in reversed(logins()) if url is None or url in each.urls), None)


def save(login: Login, user: str, token: str, ca: str) -> None:
    """Saves the login and makes it the default.
    Any existing login with one of the same URLs is replaced."""
    config_folder().mkdir(mode=0o700, parents=True, exist_ok=True)
    ignore_folder(config_folder())  # many people keep their home folder's settings in git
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
    path = (config_folder() / "gitconfig").as_posix()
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
    settings = "# Written by gitquorum login.\n" + "".join(map(_git_settings, kept))
    write_private_text(config_folder() / "gitconfig", os.fsencode(settings))
    write_private_text(
        config_folder() / "logins.json",
        json.dumps(list(map(_saved, kept)), indent=2) + "\n",
    )


def _git_settings(login: Login) -> str:
    """The empty helper disables the user's other helpers, which could offer an old token or keep
    this token after a logout. git runs a helper with ``sh``, also on Windows."""
    file = shlex.quote(login.credential_file.as_posix())
    helper = f'!f() {{ test "$1" != get || cat {file}; }}; f'
    lines = []
    for url in login.urls:
        lines += [f"[credential {_quoted(url)}]", "\thelper =", f"\thelper = {_quoted(helper)}"]
        http = [f"\t{name} = {_quoted(value)}" for name, value in _http_settings(login, url)]
        if http:
            lines += [f"[http {_quoted(url)}]", *http]
    return "".join(f"{line}\n" for line in lines)


def _http_settings(login: Login, url: str) -> Iterator[tuple[str, str]]:
    if login.ca_file.exists():
        yield "sslCAInfo", login.ca_file.as_posix()
        if sys.platform == "win32":  # its own TLS library would ignore that file
            yield "schannelUseSSLCAInfo", "true"
    # An empty value turns off the proxy in git's environment.
    if login.proxy or is_loopback(url):
        yield "proxy", login.proxy


def _quoted(text: str) -> str:
    """Returns a value in the syntax of git's configuration."""
    escaped = text.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")
    return f'"{escaped}"'


def clean_token(text: str, source: str) -> str:
    """Strips the byte order mark and whitespace that an editor may have added to a token file."""
    token = text.removeprefix("\ufeff").strip()
    if not (token.isascii() and token.isprintable()):
        raise CommandError(
            f"{source} is not a token (invalid characters): copy the token again", Exit.USAGE
        )
    return token
