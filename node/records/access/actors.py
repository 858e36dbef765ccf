"""The names under which history, statuses and locks record who has written."""

from typing import NamedTuple


class Actor(NamedTuple):
    """A recorded name, divided into a credential's holder and its label.

    ada/laptop        a token, key or login of an account
    ada               any credential of that account (``rules.client_of``)
    acme/web/ci       a token, key or CI job of a repository
    operator/node-1   the key of a node

    The holder is named as at the time of the write, and may have been renamed since.
    """

    holder: str
    label: str = ""

    @classmethod
    def parse(cls, name: str) -> Actor:
        holder, slash, label = name.rpartition("/")
        return cls(holder, label) if slash else cls(name)

    @property
    def is_repository_token(self) -> bool:
        """Whether the credential belongs to a repository. Its keys and CI jobs count as tokens."""
        return "/" in self.holder

    @property
    def is_operator(self) -> bool:
        return self.holder == "operator" and bool(self.label)

    @property
    def present_label(self) -> str:
        """The label of a rotated token's successor, or else the label itself."""
        return self.label.removesuffix("~")
