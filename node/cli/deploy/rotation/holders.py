"""Finds all copies of the shared keys: in folders on this machine, and on the nodes of other
machines.

Local folders are read and written directly, which works even if their node is down. Remote nodes
are queried (``crypto/key_exchange.py``). A local node supplies their names and public keys, after
confirming them with a majority. A stored member list is never used to send secrets, because it may
still include a removed machine.
"""

from base64 import b64decode
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Literal

import msgspec
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from node.cli.client.errors import CommandError
from node.cli.client.rest import NodeSilent, at_once, request
from node.cli.deploy.authority import CERTIFICATE, KEY
from node.cli.deploy.local.home import ClusterNode, Home, NoCluster
from node.common.answers.members import NodeWelcome
from node.common.crypto.key_exchange import PATH, Address, KeyAnswer, KeyRequest
from node.common.crypto.key_files import state_of
from node.common.crypto.keys import KeyRefused, encrypt, public_text, read_private
from node.common.crypto.shared_keys import Holding, KeyChange, KeyFiles, Kind
from node.config import Config, StoredConfig
from node.config.keys import key_files
from node.storage.node_list import load_nodes


@dataclass(frozen=True, slots=True)
class Holder:
    """A place that stores shared keys: either a node or the folder of a Helm release."""

    name: str
    holdings: Mapping[Kind, Holding]
    write: Callable[[KeyChange], object]
    """Raises ``KeyRefused``."""
    files: KeyFiles | None = None
    """The key files, if they are on this machine."""


@dataclass(frozen=True, slots=True)
class Survey:
    """The nodes and folders that store the shared keys. Those on this machine come first."""

    holders: Sequence[Holder]
    silent: Mapping[str, str] = field(default_factory=dict)
    """The members whose keys could not be read, each with the error message."""
    urls: Sequence[str] = ()
    """The addresses of the nodes on this machine."""
    layout: Literal["nodes", "compose", "helm"] = "nodes"


def survey(home: Home) -> Survey:
    """Raises ``CommandError``."""
    if home.exists or home.config.is_file():
        try:
            return _of_nodes(home)
        except KeyRefused as error:
            raise CommandError(str(error)) from error
    keys = home.folder / "keys"
    if keys.is_dir() and (home.folder / "values.json").is_file():
        files = KeyFiles(keys / "hook.key", keys / "ssh.key", (keys / CERTIFICATE, keys / KEY))
        return Survey([_here(home.folder.name, files)], layout="helm")
    folders = home.node_folders
    if not folders:
        raise NoCluster(
            home.folder,
            "run this on a node's machine, or in the folder that init --compose or --helm made",
        )
    return Survey(
        [
            _here(each.name, key_files(StoredConfig.from_file(each / "node.toml")))
            for each in folders
        ],
        layout="compose",
    )


def _of_nodes(home: Home) -> Survey:
    places = home.load().nodes
    configs = {
        place: StoredConfig.from_file(place.config) for place in places if place.config.is_file()
    }
    members = _stored_members(places, configs)
    configs = {place: config for place, config in configs.items() if place.id in members}
    if not configs:
        raise CommandError(
            f"{home.folder} contains no current cluster member: "
            "run this command on another node's machine"
        )
    here = {place.id: _here(place.id, key_files(config)) for place, config in configs.items()}
    urls = [place.url for place in configs]
    reason = ""
    if home.exists and members == here.keys():  # all nodes are on this machine
        return Survey(list(here.values()), urls=urls)
    for place, config in configs.items():
        caller = _Caller(place.id, read_private(config.private_key))
        try:
            own = caller.send(place.id, Address(place.url, (public_text(caller.key),)))
        except KeyRefused as refused:
            reason = f"not queried, because {place.id} cannot confirm who is a member: {refused}"
            continue
        # A copied folder (e.g. for staging) must not change production keys.
        if own.key_file != state_of(config.private_key):
            reason = (
                f"not changed, because this folder is only a copy of the folder used by {place.id}"
            )
            return Survey(list(here.values()), dict.fromkeys(sorted(members), reason), urls)
        others = {node: address for node, address in own.members.items() if node not in here}
        found: dict[str, Holder | str] = {
            node: holder for node, holder in here.items() if node in own.members
        }
        found |= zip(others, at_once(caller.holder, list(others.items())), strict=True)
        silent = {node: each for node, each in found.items() if isinstance(each, str)}
        return Survey([each for each in found.values() if isinstance(each, Holder)], silent, urls)
    return Survey(list(here.values()), dict.fromkeys(sorted(members - here.keys()), reason), urls)


def _stored_members(
    places: Sequence[ClusterNode], configs: Mapping[ClusterNode, Config]
) -> set[str]:
    lists = [
        known
        for config in configs.values()
        if (known := load_nodes(config.data_dir, config.private_key))
    ]
    members = {place.id for place in places}
    newest = max(lists, key=lambda each: each.version, default=None)
    if newest:
        return members.union(newest.nodes).difference(newest.having("removed"))
    return members


def _here(name: str, files: KeyFiles) -> Holder:
    return Holder(name, files.read(), files.write, files)


@dataclass(frozen=True, slots=True)
class _Caller:
    """The local node on whose behalf this command sends requests."""

    node: str
    key: Ed25519PrivateKey

    def holder(self, member: tuple[str, Address]) -> Holder | str:
        """Queries a member for its keys.
        Returns a ``Holder``, or an error message if the query fails."""
        try:
            answer = self.send(*member)
        except KeyRefused as refused:
            return str(refused)
        return Holder(member[0], answer.holdings, partial(self._write, *member, answer.public_key))

    def send(self, node: str, address: Address, change: bytes = b"") -> KeyAnswer:
        """Raises ``KeyRefused``."""
        once = Ed25519PrivateKey.generate()
        question = KeyRequest(self.node, node, public_text(once), change).signed(self.key.sign)
        try:
            answer = request(
                address.url, "POST", PATH, body=msgspec.to_builtins(question), verify=False
            )
        except NodeSilent as error:
            raise KeyRefused(str(error)) from error
        if not answer.ok:
            raise KeyRefused(answer.reason)
        try:
            sealed = b64decode(answer.body_as(NodeWelcome)["sealed"])
        except (KeyError, TypeError, ValueError) as error:
            raise KeyRefused(f"no gitquorum node answers at {address.url}") from error
        return KeyAnswer.open(sealed, question, address.public_keys, once)

    def _write(self, node: str, address: Address, public_key: str, change: KeyChange) -> None:
        self.send(node, address, encrypt(msgspec.json.encode(change), public_key))
