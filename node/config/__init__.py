"""A node's settings, each with its default, unit and purpose. A file has those of one subject.

They are read once, from a TOML file (``gitquorum serve --config node.toml``), and environment
variables ``GITQUORUM_…`` override them. All other code gets an immutable ``Config``, and never
reads the environment.

It may import ``records``, ``common`` and ``protocol``.
"""

from node.config.config import Config, StoredConfig
from node.config.errors import plain
from node.config.identity import Member
from node.config.issuers import Issuer

__all__ = ["Config", "Issuer", "Member", "StoredConfig", "plain"]
