"""Tells a command on a node's machine which ``public_url`` that node hands out."""

from contextlib import suppress
from pathlib import Path

from node.cli.client.errors import CommandError
from node.cli.client.rest import NodeSilent
from node.cli.client.restoration import awaits_takeover
from node.config import StoredConfig


def public_url_of(config_file: Path, node_url: str) -> str | None:
    """Returns ``None`` if there is none, or if it may still lead to the cluster that was backed up.
    Raises ``OSError`` and ``ValueError``."""
    config = StoredConfig.from_file(config_file)
    if config.public_url not in config.original_urls:
        return config.public_url
    with suppress(CommandError, NodeSilent):
        if not awaits_takeover(node_url):
            return config.public_url
    return None
