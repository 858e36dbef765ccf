"""How the farm reaches a cluster: stock git, and one connection for each request, as with curl."""

import json
import os
import ssl
import subprocess
from base64 import b64encode
from collections.abc import Callable, Sequence
from contextlib import closing
from dataclasses import dataclass
from functools import cache
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from urllib.parse import urlsplit

TIMEOUT_S = 75
"""Longer than the minute within which a node must answer."""


class Failed(Exception):
    """A request was refused or got no answer. A write may still have taken effect."""

    def __init__(self, message):
        super().__init__(" ".join(message.split())[:400])


@dataclass(frozen=True)
class Client:
    urls: Callable[[], Sequence[str]]
    """Returns the URLs of the nodes that clients should use now."""
    token: str = ""
    """Empty for a cluster without access control."""
    ca_file: str | None = None

    def call(self, url, method, path, body=None):
        """Returns the JSON of a successful answer."""
        headers = {"Content-Type": "application/json"}
        if self.token:
            headers["Authorization"] = f"Bearer {self.token}"
        try:
            with closing(self._connection(url)) as connection:
                connection.request(method, path, body and json.dumps(body), headers)
                answer = connection.getresponse()
                text = answer.read().decode()
        except (OSError, HTTPException) as error:
            raise Failed(f"{method} {url}{path}: {error!r}") from error
        if answer.status not in (200, 201):
            raise Failed(f"{method} {url}{path}: {answer.status} {text}")
        return json.loads(text)

    def git(self, folder, *arguments, stdin=""):
        """Returns the output of a successful command."""
        settings = ["core.fsync=none", "gc.auto=0", "maintenance.auto=false", "init.templateDir="]
        if self.token:
            credentials = b64encode(f"job:{self.token}".encode()).decode()
            settings.append(f"http.extraHeader=Authorization: Basic {credentials}")
        if self.ca_file:
            settings.append(f"http.sslCAInfo={self.ca_file}")
        options = [word for setting in settings for word in ("-c", setting)]
        environment = {
            "PATH": os.environ["PATH"],
            "GIT_CONFIG_NOSYSTEM": "1",
            "GIT_TERMINAL_PROMPT": "0",
        }
        try:
            done = subprocess.run(
                ["git", *options, *arguments],
                cwd=folder,
                env=environment,
                input=stdin,
                capture_output=True,
                text=True,
                timeout=TIMEOUT_S,
                check=False,
            )
        except subprocess.TimeoutExpired:
            raise Failed(f"git {arguments[0]}: no end within {TIMEOUT_S} s") from None
        if done.returncode:
            raise Failed(f"git {arguments[0]}: {done.stderr}")
        return done.stdout

    def _connection(self, url):
        parts = urlsplit(url)
        if parts.scheme == "http":
            return HTTPConnection(parts.netloc, timeout=TIMEOUT_S)
        return HTTPSConnection(parts.netloc, timeout=TIMEOUT_S, context=_trusting(self.ca_file))


@cache
def _trusting(ca_file):
    return ssl.create_default_context(cafile=ca_file)
