"""Looks at the command lines whenever somebody connects to the proxy.

A mirror's ``git push`` is then certain to be running, together with its helper for HTTPS. That is
the moment to search for tokens, and to kill the sender in the middle of an update.
"""

from collections.abc import Callable

import psutil

from node.common.net.mirror_tokens import authorization
from tests.support.processes import command_line


class Watch:
    def __init__(self, origin: str) -> None:
        self.pushes = 0
        """The number of pushes that were seen while they ran."""
        self.leaks: set[str] = set()
        """The programs that had a token among their arguments."""
        self.on_next_push: Callable[[psutil.Process], None] | None = None
        """Is called once, and delays that push until it returns."""
        self._origin = origin
        self._secrets: tuple[str, ...] = ()
        self._seen: set[psutil.Process] = set()

    def guard(self, token: str) -> str:
        """Adds a token to those that must appear nowhere, and returns it."""
        self._secrets += (token, authorization(token).removeprefix("Basic "))
        return token

    def has_token(self, text: str) -> bool:
        return any(secret in text for secret in self._secrets)

    def look(self) -> None:
        pushes = []
        for process in psutil.process_iter():
            words = command_line(process)
            line = " ".join(words)
            if self.has_token(line):
                self.leaks.add(words[0])
            if "--porcelain" in words and self._origin in line and process not in self._seen:
                pushes.append(process)
        self._seen.update(pushes)
        self.pushes += len(pushes)
        if pushes and self.on_next_push:
            action = self.on_next_push
            self.on_next_push = None
            action(pushes[0])
