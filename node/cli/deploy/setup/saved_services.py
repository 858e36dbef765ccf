"""Checks the services that a backup's settings name, before ``setup --restore`` changes the
machine. A missing one is a problem if the restore needs it, and otherwise a note."""

import asyncio
import os
import socket
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from broker.check import BrokerUnfit, Obstacle, check_broker
from broker.connection import address_of, split
from node.cli.deploy.setup.saved_settings import SETTINGS_OF, Service, own_prefix
from node.cluster.membership.welcome import OWN_USER
from node.common.crypto.broker_tls import BROKER_CA
from node.common.crypto.invitations import Welcome
from node.common.net.proxies import BadProxy, proxy_options
from node.common.net.tls import trusting_only
from node.common.ports.errors import BucketFailed
from node.config import Config
from node.protocol.model.ids import NodeId
from node.service.checks.check import Check
from node.storage.lfs.bucket import S3Bucket

CONNECT_S = 5.0
BUCKET_S = 30.0

_WITHOUT = {
    Service.LFS_STORE: "keep large files on the nodes' disks",
    Service.PRE_RECEIVE: "accept pushes without it",
    Service.BROKER: "let the nodes vote over HTTPS",
    Service.ISSUERS: "sign in with tokens only",
    Service.OTLP_URL: "send no traces",
}


def saved_services(
    settings: Mapping[str, Any], folder: Path, *, dry_run: bool = False
) -> Iterator[Check]:
    """``folder`` is the node's."""
    if "lfs_store" in settings:
        yield _bucket(settings, folder, dry_run=dry_run)
    if "pre_receive" in settings:
        yield _file(Service.PRE_RECEIVE, folder / settings["pre_receive"], folder)
    for issuer in settings.get("issuers", ()):
        yield from _server(Service.ISSUERS, issuer["url"])
    if settings.get("otlp_url"):
        yield from _server(Service.OTLP_URL, settings["otlp_url"])


def saved_broker(saved: Welcome, founder: NodeId) -> Iterator[Check]:
    """It is a problem if the node would take the messages of a running node with the same name.
    Any other fault is a note, because nodes vote over HTTPS while their broker is down."""
    urls = saved.settings.get("amqp_url", "")
    if not urls:
        return
    if OWN_USER in urls:
        detail = "each node has its own user at the broker, and this one gets a new password"
        remedy = "import it there only if the original cluster is gone"
        yield Check("broker", "note", detail, _fix(Service.BROKER, remedy))
        return
    certificates = saved.files.get(BROKER_CA)
    tls = trusting_only(certificates.decode()) if certificates else None
    for url in split(urls):
        try:
            check_broker(url, founder, tls)
        except BrokerUnfit as error:
            detail = f"{address_of(url)}: {error}"
            if error.obstacle is Obstacle.IN_USE:
                remedy = "the original cluster still runs, so name another vhost with --broker"
                yield Check("broker", "problem", detail, _fix(Service.BROKER, remedy))
                return
            yield Check("broker", "note", detail, _fix(Service.BROKER, "name one with --broker"))


def _bucket(settings: Mapping[str, Any], folder: Path, *, dry_run: bool) -> Check:
    service = Service.LFS_STORE
    values = {name: settings[name] for name in SETTINGS_OF[service] if name in settings}
    store = values["lfs_store"]
    values["lfs_store"] = own_prefix(store, "check")
    if "lfs_credentials_file" in values:
        values["lfs_credentials_file"] = folder / values["lfs_credentials_file"]
        found = _file(service, values["lfs_credentials_file"], folder)
        if found.state != "ok":
            return found
    elif not (values.get("lfs_access_key") and values.get("lfs_secret_key")):
        detail = f"{store} is not checked, because the backup lacks its keys"
        return Check(service, "note", detail, _fix(service, "set them in the node's environment"))

    try:
        asyncio.run(_probe(Config.model_construct(**values), dry_run=dry_run))
    except (BucketFailed, TimeoutError) as error:
        detail = f"{store}: {str(error) or 'no answer in time'}"
        return Check(service, "problem", detail, _fix(service, "bring the bucket back"))
    if dry_run:
        return Check(service, "ok", f"the server of {store} answers; a dry run tries no write")
    return Check(service, "ok", f"{store} accepts files")


async def _probe(config: Config, *, dry_run: bool) -> None:
    bucket = S3Bucket(config)
    try:
        async with asyncio.timeout(BUCKET_S):
            await (bucket.ping() if dry_run else bucket.check())
    finally:
        await bucket.close()


def _file(service: Service, path: Path, folder: Path) -> Check:
    if os.access(path, os.R_OK):
        return Check(service, "ok", f"{path} exists")
    detail = f"{path} is missing, and no backup has it"
    if path.is_relative_to(folder):  # setup needs that folder empty at first
        return Check(service, "note", detail, _fix(service, "provide it when setup asks for it"))
    return Check(service, "problem", detail, _fix(service, "provide it"))


def _server(service: Service, url: str) -> Iterator[Check]:
    """Only opens a connection. That would show nothing behind a proxy."""
    parts = urlsplit(url)
    port = parts.port or (443 if parts.scheme == "https" else 80)
    try:
        if proxy_options(url):
            return
        socket.create_connection((parts.hostname, port), CONNECT_S).close()
    except (OSError, BadProxy) as error:
        detail = f"{parts.hostname} does not answer: {error}"
        yield Check(service, "note", detail, _fix(service, "bring it back later"))
    else:
        yield Check(service, "ok", f"{parts.hostname} accepts connections")


def _fix(service: Service, remedy: str) -> str:
    return f"{remedy}; or to {_WITHOUT[service]}, add: --without {service}"
