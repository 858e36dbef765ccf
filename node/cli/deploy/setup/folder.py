"""Writes the node's folder, and decides whether a run may continue what it finds there. Callers act
as the folder's owner.

``setup.json`` is written first, and marks the folder as made by ``setup``. ``node.toml`` is written
last. Until then no node has run, so another run starts over, with any arguments. From then on, the
arguments are fixed, and no file is replaced.
"""

import os
import secrets
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any
from urllib.parse import unquote, urlsplit

import msgspec

from broker.connection import split
from node.cli.client.connection.urls import node_url
from node.cli.client.errors import CommandError, Exit
from node.cli.client.progress import Reporter
from node.cli.deploy import authority, join, machines, other_ca
from node.cli.deploy.local import shared_keys
from node.cli.deploy.local.home import ClusterNode
from node.cli.deploy.setup.former import repositories_in
from node.cli.deploy.setup.plan import USAGE, Founding, Joining, Plan, checked_url
from node.cli.deploy.setup.saved_settings import own_prefix
from node.common.crypto.broker_tls import BROKER_CA
from node.common.crypto.certificates import OTHER_CA
from node.common.crypto.keys import write_private
from node.common.text.files import read_text, read_toml
from node.common.text.wording import some
from node.config import Member
from node.storage.files import fsync, write_private_text
from node.storage.lock import LOCK_NAME
from node.storage.reset import FORMER
from node.storage.volumes import own_entries

RECORD = "setup.json"
MADE_BY = "gitquorum setup"
REPLICAS = 3
_WRITTEN = {
    *(
        RECORD,
        "key.pem",
        "node.toml",
        machines.UNIT_FILE,
        BROKER_CA,
        OTHER_CA,
        "broker-user.json",
        "hook.key.next",
        *shared_keys.FILES,
    ),
    *(authority.CA, authority.CA_KEY, authority.CERTIFICATE, authority.KEY),
}
"""The files that a run may write before ``node.toml`` is complete."""
_OF_NO_NODE = {FORMER, LOCK_NAME}


@dataclass(frozen=True, slots=True)
class Record:
    """The content of ``setup.json``."""

    arguments: dict[str, str]
    finished: bool = False
    """Whether a run has printed its result, which on the first machine includes the admin's
    token."""
    others: dict[str, str] = field(default_factory=dict)
    """With ``--restore``: the URL of each other node of the lost cluster."""
    has_new_url: bool = False
    """With ``--restore``: whether no node of that cluster had this machine's URL."""


def configured_earlier(folder: Path, plan: Plan | None) -> Record | None:
    """Returns the record of the run that has written ``node.toml``, or ``None`` if the folder is
    free for a new node.

    Raises:
        CommandError: FAILED if the folder holds anything else; USAGE if the plan contradicts the
            earlier run.
    """
    record = _read_record(folder)
    if record is not None and (folder / "node.toml").exists():
        _check_same(folder, record, plan)
        return record
    own = set[str]()
    if record is None:
        own.add(RECORD)
    elif not record.finished:
        own.update(_WRITTEN)
    found = [name for name in _contents(folder) if name.removesuffix(".new") not in own]
    if found:
        raise CommandError(
            (
                f"{folder} may hold a node, so nothing was changed. It contains {some(found)}. "
                "Check it with: gitquorum doctor. "
            )
            + _start_over(folder)
        )
    if plan is None:
        raise CommandError(USAGE, Exit.USAGE)
    return None


def _start_over(folder: Path) -> str:
    return (
        f"To put this node aside, with its {repositories_in(folder)}, and set up a new one, "
        "add --force"
    )


def is_free(folder: Path) -> bool:
    return not _contents(folder)


def earlier_run(folder: Path, plan: Plan) -> Record | None:
    """Returns the record of an earlier run, if that had the same arguments."""
    with suppress(CommandError):
        record = _read_record(folder)
        if record and record.arguments == plan.arguments:
            return record
    return None


def _contents(folder: Path) -> list[str]:
    """Lists the folder, without what was put aside.
    Empty volumes may be mounted on it and on ``data``."""
    names = _names_in(folder) if folder.exists() else set()
    data = folder / "data"
    if data.is_dir() and not data.is_symlink():
        names = names | {data.name} if _names_in(data) else names - {data.name}
    return sorted(names)


def _names_in(folder: Path) -> set[str]:
    return {path.name for path in own_entries(folder)} - _OF_NO_NODE


def _check_same(folder: Path, record: Record, plan: Plan | None) -> None:
    if plan is None or (isinstance(plan, Joining) and is_invited_again(folder, record, plan)):
        return
    other = [name for name, value in plan.arguments.items() if record.arguments.get(name) != value]
    settings = read_toml(folder / "node.toml")
    if isinstance(plan, Founding) and _password(plan.broker) not in (
        "",
        _password(settings.get("amqp_url", "")),
    ):
        other.append("--broker")
    if other:
        earlier = " ".join(f"{name} {value}" for name, value in record.arguments.items() if value)
        how = "another invitation" if "--join" in record.arguments else earlier
        raise CommandError(
            (
                f"this machine is already {settings.get('node_id')}, set up with {how}; "
                f"{other[0]} differs, so nothing changed. To continue as before, run: "
                f"gitquorum setup. For other settings, edit {folder}/node.toml. "
            )
            + _start_over(folder),
            Exit.USAGE,
        )


def _password(broker: str) -> str:
    return unquote(urlsplit(split(broker)[0]).password or "")


def is_invited_again(folder: Path, record: Record, plan: Joining) -> bool:
    """Whether this is a new invitation for the same node, whose join has never finished and was
    then canceled."""
    place = ClusterNode(plan.node_id, 0, folder)
    waits = (
        "--join" in record.arguments and not record.finished and record.arguments != plan.arguments
    )
    return (
        waits and join.is_invited(place, plan.invitation) and plan.url in ("", own_node(folder).url)
    )


def configure(folder: Path, plan: Plan, reporter: Reporter) -> Record:
    """Writes all files of a new node.
    The key of an interrupted join is kept, because the cluster may already know it."""
    record = _new_record(plan)
    if isinstance(plan, Joining) and _read_record(folder) == record:
        kept = {RECORD, "key.pem"}
    else:
        kept = {RECORD}
    for name in _contents(folder):
        if name not in kept and name.removesuffix(".new") in _WRITTEN:
            (folder / name).unlink()
    _save(folder, record)
    if isinstance(plan, Joining):
        return redeem(folder, plan, reporter)
    member = Member(id=plan.node_id, url=plan.url, public_keys=(write_private(folder / "key.pem"),))
    if plan.shared:
        join.write_keys(folder, plan.shared)
        if other_ca.had_other_ca(folder):  # it may have been installed after the backup
            other_ca.expect_other_ca(folder)
    shared_keys.complete([folder])
    if not (folder / authority.CA_KEY).exists():
        authority.create(folder)
    if plan.broker_ca:
        write_private_text(folder / BROKER_CA, plan.broker_ca)
    if plan.shared:
        saved = dict(plan.shared.settings)
        if "lfs_store" in saved:
            saved["lfs_store"] = own_prefix(saved["lfs_store"], secrets.token_hex(4))
            reporter.progress(
                f"lfs_store is now {saved['lfs_store']}, so that this cluster shares no large "
                "file with the one that was backed up"
            )
        own = {
            "cluster": plan.cluster,
            "replicas": REPLICAS,
            "members": [member.model_dump(mode="json", exclude_defaults=True)],
        }
        tls = {"tls_certificate": authority.CERTIFICATE, "tls_key": authority.KEY}
        join.configure(
            ClusterNode(plan.node_id, 0, folder),
            plan.url,
            saved | _settings(plan) | own | tls,
            reporter,
            MADE_BY,
        )
    else:
        machines.write_node(folder, member, [member], plan.cluster, _settings(plan), MADE_BY)
    fsync(folder)
    return record


def _new_record(plan: Plan) -> Record:
    if isinstance(plan, Joining):
        return Record(plan.arguments)
    members = plan.shared.settings["members"] if plan.shared else ()
    return Record(
        plan.arguments,
        others={each["id"]: each["url"] for each in members if each["id"] != plan.node_id},
        has_new_url=bool(members) and all(node_url(each["url"]) != plan.url for each in members),
    )


def redeem(folder: Path, plan: Joining, reporter: Reporter) -> Record:
    join.redeem(ClusterNode(plan.node_id, 0, folder), plan.invitation, reporter, MADE_BY)
    record = _new_record(plan)
    _save(folder, record)
    return record


def _settings(plan: Founding) -> dict[str, Any]:
    settings: dict[str, Any] = {"ssh_port": plan.ssh_port} if plan.ssh_port else {}
    if plan.broker:
        settings |= {"transport": "amqp", "amqp_url": plan.broker}
    if len(split(plan.broker)) > 1:
        settings["queue_type"] = "quorum"
    return settings | ({"amqp_ca": BROKER_CA} if plan.broker_ca else {})


def own_node(folder: Path) -> ClusterNode:
    """Reads the node's name and URL. The URL is checked, because root writes it into the unit."""
    settings = read_toml(folder / "node.toml")
    try:
        me = next(each for each in settings["members"] if each["id"] == settings["node_id"])
        return ClusterNode(me["id"], 0, folder, checked_url(me["url"]))
    except (KeyError, TypeError, StopIteration) as error:
        raise CommandError(
            f"{folder}/node.toml does not list this node in members; correct the file"
        ) from error


def check_complete(folder: Path, record: Record) -> None:
    """Raises ``CommandError`` if the node needs a file that the cluster could not provide."""
    settings = read_toml(folder / "node.toml")
    names = ["tls_certificate", "tls_key", "pre_receive"]
    if "--restore" in record.arguments and not record.finished:
        names.append("lfs_credentials_file")
    needed = (folder / settings[name] for name in names if name in settings)
    missing = [str(path) for path in needed if not os.access(path, os.R_OK)]
    if missing:
        raise CommandError(
            f"provide {' and '.join(missing)}, readable for the user gitquorum, and then run: "
            "gitquorum setup"
        )


def mark_finished(folder: Path, record: Record) -> None:
    if not record.finished:
        _save(folder, replace(record, finished=True))


def _read_record(folder: Path) -> Record | None:
    try:
        return msgspec.json.decode(read_text(folder / RECORD), type=Record)
    except FileNotFoundError:
        return None
    except msgspec.DecodeError as error:
        raise CommandError(
            f"{folder / RECORD} is damaged. The node does not need it; check it with: "
            "gitquorum doctor"
        ) from error


def _save(folder: Path, record: Record) -> None:
    write_private_text(folder / RECORD, msgspec.json.format(msgspec.json.encode(record)) + b"\n")
    fsync(folder)
