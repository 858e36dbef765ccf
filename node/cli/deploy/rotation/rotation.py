"""The steps of a rotation, which are the same for every kind of key.

Each step reads the nodes' keys, and writes only what is missing. So it can be interrupted at any
point, and run again on any node's machine.
"""

import time
from collections.abc import Callable, Collection, Mapping
from shlex import quote
from typing import Any

from node.cli.client.errors import CommandError, Exit
from node.cli.deploy.local.home import Home
from node.cli.deploy.rotation import followers
from node.cli.deploy.rotation.holders import survey
from node.cli.deploy.rotation.progress import TITLES, KeyState
from node.common.crypto.keys import KeyRefused
from node.common.crypto.shared_keys import KeyChange, Kind, SharedKey, new_key
from node.common.crypto.tls import POLL_S

Keys = tuple[SharedKey, ...]
_NO_CA = (
    "no node serves a certificate from the cluster's own CA, so there is nothing to rotate. If "
    "the certificates come from your own CA, revoke that of the removed machine there "
    "(see: gitquorum manual run/keys#your-own-ca)"
)
_HELM = (
    "the pods are unchanged: apply the Secret again, and restart them "
    "(see: gitquorum manual run/keys#read-only-key-folders)"
)


class Rotation:
    """One run of the command. The constructor and all methods raise ``CommandError``."""

    def __init__(self, kind: Kind, home: Home, show: Callable[[dict[str, Any], str], None]) -> None:
        """``show`` receives the result, as JSON and as text, even if some nodes have failed."""
        self._kind = kind
        self._show = show
        self._title = TITLES[kind]
        self._command = f"gitquorum {kind} rotate"
        self._survey = survey(home)
        self._progress = KeyState.of(kind, self._survey.holders)
        self._holders = [each for each in self._survey.holders if kind in each.holdings]
        if not self._holders:
            raise CommandError(_NO_CA)
        for node, holding in self._progress.holdings.items():
            if holding.obstacle:
                raise CommandError(f"{node} cannot take part in a key rotation: {holding.obstacle}")

    def begin(self) -> None:
        """Gives every node the new key in addition to the old key.
        Resumes a rotation that is already in progress."""
        progress = self._checked()
        if progress.rotating:
            keys = progress.keys
        else:
            keys = (*progress.keys, new_key(self._kind, progress.keys))
        nodes = progress.lacking if progress.rotating else list(progress.holdings)
        done = f"the new {self._title} ({keys[-1].fingerprint}) is valid beside the old one"
        self._apply(keys, nodes, done, again=self._command)

    def finish(self) -> None:
        """Drops the old key, but only if every member is known to have the new one."""
        progress = self._checked()
        again = f"{self._command} --finish"
        if self._survey.silent:
            raise CommandError(
                f"cannot drop the old {self._title}: some nodes may lack the new one.\n"
                f"{_listed(self._survey.silent)}\n"
                f"Bring back or remove each of these nodes, then run: {again}",
                Exit.UNAVAILABLE,
            )
        if not progress.rotating:
            raise CommandError(f"no rotation is in progress; to start one: {self._command}")
        if progress.lacking:
            raise CommandError(
                f"the new {self._title} is missing on {', '.join(progress.lacking)}; run: "
                f"{self._command}"
            )
        nodes = [node for node in progress.holdings if node not in progress.finished]
        # Local commands rely on ca.pem, so it must list the old CA until all nodes have switched.
        if self._kind == "ca":
            self._require_done(self._write(progress.keys, nodes, switch=True), again)
            time.sleep(POLL_S)
        self._apply(progress.keys[1:], nodes, f"the old {self._title} is dropped", again)

    def replace(self, consent: Callable[[str], None]) -> None:
        """Replaces the key on every node immediately, with no period in which both the old and the
        new key are valid."""
        has_one = any(each.keys or each.damage for each in self._progress.holdings.values())
        if has_one:
            consent(f"Replace the {self._title}? {followers.LOCKED_OUT[self._kind]}")
        present = (key for each in self._progress.holdings.values() for key in each.keys)
        key = new_key(self._kind, present)
        again = self._copy_command(self._holders[0].name)
        self._apply(
            (key,), self._progress.holdings, f"the {self._title} is new ({key.fingerprint})", again
        )

    def copy_from(self, name: str) -> None:
        """Copies the keys of the node ``name`` to every node."""
        holdings = self._progress.holdings
        silent = self._survey.silent
        source = name if name in holdings or name in silent else f"node-{name}"
        if source in silent:
            raise CommandError(f"{source}: {silent[source]}", Exit.UNAVAILABLE)
        if source not in holdings:
            raise CommandError(
                f"no node {name!r} has the {self._title}; there are: {', '.join(holdings)}",
                Exit.NOT_FOUND,
            )
        right = holdings[source]
        if not right.keys:
            raise CommandError(
                right.damage or f"{source} has no {self._title}: choose another node"
            )
        nodes = [node for node, each in holdings.items() if each.fingerprints != right.fingerprints]
        self._apply(
            right.keys,
            nodes,
            f"the {self._title} of {source} is copied",
            self._copy_command(source),
        )

    def _checked(self) -> KeyState:
        progress = self._progress
        copy = f"{self._command} --copy-from NODE"
        damaged = {node: each.damage for node, each in progress.holdings.items() if each.damage}
        if damaged:
            raise CommandError(
                f"a key file cannot be used.\n{_listed(damaged)}\nRepair it, or overwrite it with: "
                f"{copy}"
            )
        if not progress.keys:
            raise CommandError(
                f"no node has the {self._title}; to generate one, run: {self._command} --now"
            )
        if progress.conflict:
            raise CommandError(
                f"the nodes disagree about the {self._title} ({progress.differences}); "
                f"to choose one node's key, run: {copy}"
            )
        return progress

    def _copy_command(self, source: str) -> str:
        return f"{self._command} --copy-from {quote(source)}"

    def _apply(self, keys: Keys, nodes: Collection[str], done: str, again: str) -> None:
        """Writes the keys. It lists the affected hooks and clients first, because requests briefly
        fail after a CA change."""
        files = [each.files.path(self._kind) for each in self._holders if each.files]
        fields, lines = followers.describe(self._kind, keys, self._survey, files)
        failed = {**self._survey.silent, **self._write(keys, nodes)}
        result = {
            "written": list(map(str, files)),
            "copy_to": list(failed),
            "keys": [key.fingerprint for key in keys],
        }
        lines = [f"{done}, except on {', '.join(failed)}" if failed else done, *lines]
        if self._survey.layout == "helm":
            lines.append(_HELM)
        if len(keys) > 1:
            lines.append(f"when they have the new one, run: {self._command} --finish")
        self._show(result | fields, "\n".join(lines))
        self._require_done(failed, again)

    def _write(self, keys: Keys, nodes: Collection[str], *, switch: bool = False) -> dict[str, str]:
        """Returns the remote nodes where the write failed, with the reasons.
        A failure on this machine ends the command."""
        failed = {}
        for holder in (each for each in self._holders if each.name in nodes):
            try:
                holder.write(
                    KeyChange(self._kind, holder.holdings[self._kind].fingerprints, keys, switch)
                )
            except KeyRefused as refused:
                if holder.files:
                    raise CommandError(f"{holder.name}: {refused}") from refused
                failed[holder.name] = str(refused)
        return failed

    def _require_done(self, failed: Mapping[str, str], again: str) -> None:
        if failed:
            raise CommandError(
                f"some nodes could not be updated.\n{_listed(failed)}\nFix these problems, "
                f"then run: {again}",
                Exit.UNAVAILABLE,
            )


def _listed(reasons: Mapping[str, str]) -> str:
    return "\n".join(f"  {node}: {reason}" for node, reason in reasons.items())
