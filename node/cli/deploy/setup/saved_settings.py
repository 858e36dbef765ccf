"""Adapts the settings of a backup to the cluster that ``setup --restore`` founds.

The original cluster may still be running, or its site may be gone together with the services that
it used. So every setting that names something outside the cluster is listed here, or in ``OWN``
(``membership/welcome.py``) if it is never saved.
"""

import re
from collections.abc import Iterable, Mapping
from enum import StrEnum
from typing import Any


class Service(StrEnum):
    """Something outside the cluster that ``--without`` can leave out."""

    LFS_STORE = "lfs_store"
    PRE_RECEIVE = "pre_receive"
    BROKER = "broker"
    ISSUERS = "issuers"
    OTLP_URL = "otlp_url"
    BUNDLE_URL = "bundle_url"


SETTINGS_OF: Mapping[Service, tuple[str, ...]] = {
    Service.LFS_STORE: (
        "lfs_store",
        "lfs_endpoint",
        "lfs_region",
        "lfs_access_key",
        "lfs_secret_key",
        "lfs_session_token",
        "lfs_credentials_file",
        "lfs_credentials_profile",
    ),
    Service.PRE_RECEIVE: ("pre_receive",),
    Service.BROKER: ("transport", "amqp_url", "amqp_ca", "queue_type"),
    Service.ISSUERS: ("issuers",),
    Service.OTLP_URL: ("otlp_url", "trace_share"),
    Service.BUNDLE_URL: ("bundle_url",),
}

ORIGINAL_URLS = ("public_url", "bundle_url", "otlp_url")
"""These lead to the original cluster, or take its data. They are unused until the takeover."""

HELD_TARGETS = ("hook_targets", "mirror_targets", "smtp_url", "mail_from")
"""Nothing is sent with these until the takeover (``catalog/restoration.py``)."""


def for_restore(saved: Mapping[str, Any], without: Iterable[Service]) -> dict[str, Any]:
    dropped = {name for service in without for name in SETTINGS_OF[service]}
    dropped |= {"existing_cluster", "original_urls"}
    settings = {name: value for name, value in saved.items() if name not in dropped}
    original_urls = [settings[name] for name in ORIGINAL_URLS if settings.get(name)]
    if original_urls:
        settings["original_urls"] = original_urls
    return settings


def own_prefix(lfs_store: str, suffix: str) -> str:
    """Returns a prefix for a restored cluster's large files. It lies below the original one, so the
    bucket's policy allows it, and ``lfs prune`` in either cluster ignores the other's files."""
    original = re.sub(r"/restored-[0-9a-f]{8}$", "", lfs_store)
    return f"{original}/restored-{suffix}"
