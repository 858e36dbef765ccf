"""Derives the progress of a key rotation from each node's current keys.

Each node goes from (old) to (old, new) to (new). Keys that do not fit this sequence are a conflict:
an operator must choose.
"""

from collections.abc import Iterable
from dataclasses import dataclass

from node.cli.deploy.rotation.holders import Holder
from node.common.crypto.shared_keys import Holding, Kind, SharedKey

TITLES: dict[Kind, str] = {"ca": "CA", "hook": "webhook key", "ssh": "SSH host key"}


@dataclass(frozen=True, slots=True)
class KeyState:
    """The state of one kind of key."""

    kind: Kind
    holdings: dict[str, Holding]
    """The keys of each node."""

    @classmethod
    def of(cls, kind: Kind, holders: Iterable[Holder]) -> KeyState:
        return cls(
            kind, {each.name: each.holdings[kind] for each in holders if kind in each.holdings}
        )

    @property
    def keys(self) -> tuple[SharedKey, ...]:
        """Returns the old and new keys during a rotation, or else the current key.
        The result is meaningless in a conflict."""
        return max((each.keys for each in self.holdings.values()), key=len, default=())

    @property
    def rotating(self) -> bool:
        return len(self.keys) > 1

    @property
    def conflict(self) -> bool:
        known = tuple(key.fingerprint for key in self.keys)
        return any(
            each.fingerprints not in ((), known[:1], known, known[1:])
            for each in self.holdings.values()
        )

    @property
    def lacking(self) -> list[str]:
        return [
            node
            for node, each in self.holdings.items()
            if self.keys[-1].fingerprint not in each.fingerprints
        ]

    @property
    def finished(self) -> list[str]:
        """The nodes that have only the newest key."""
        return [
            node
            for node, each in self.holdings.items()
            if each.fingerprints == (self.keys[-1].fingerprint,)
        ]

    @property
    def groups(self) -> dict[tuple[str, ...], list[str]]:
        """Groups the nodes by the fingerprints of their keys."""
        groups: dict[tuple[str, ...], list[str]] = {}
        for node, each in self.holdings.items():
            groups.setdefault(each.fingerprints, []).append(node)
        return groups

    @property
    def differences(self) -> str:
        return "; ".join(
            f"{', '.join(nodes)}: {' and '.join(keys) or 'none'}"
            for keys, nodes in self.groups.items()
        )
