"""Shows what ``pre_receive`` prints to a client that does not push with git."""

from collections.abc import Iterator
from contextlib import contextmanager

from node.common.ports.errors import EditRefused

HOOK_OUTPUT_MAX = 300


class PushRefused(EditRefused):
    """A check has refused the objects or the refs of a push."""


class HookOutput:
    """Keeps the beginning of what ``pre_receive`` prints."""

    def __init__(self) -> None:
        self._text = ""

    def add(self, text: str) -> None:
        self._text = (self._text + text)[:HOOK_OUTPUT_MAX]

    @property
    def line(self) -> str:
        return " ".join(self._text.split())

    def after(self, refusal: str) -> str:
        return f"{refusal}. {self.line}".rstrip(". ")

    @contextmanager
    def explaining(self) -> Iterator[None]:
        """Adds the output to a ``PushRefused``."""
        try:
            yield
        except PushRefused as refused:
            raise EditRefused(self.after(f"the push is refused: {refused}")) from refused
