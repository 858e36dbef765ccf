"""Runs ``gitquorum`` commands with operator rights.
The commands connect to a ``ForwardingSite``."""

from unittest.mock import patch

from node.cli.deploy.credential_store import CredentialStore
from node.records.access.credentials import operators
from tests.support.in_process.terminal import Terminal


class OperatorTerminal(Terminal):
    """Runs commands that sign with a node's key and may contact any node.
    ``rest()`` and ``remote()`` use ``token`` instead."""

    def __init__(self, site, node, token, capsys):
        super().__init__(site.url(node), token, site.folder, capsys)
        self._cluster = site.cluster
        self._node = node

    async def run(self, line, *, token=None, code=0):
        if token:
            return await super().run(line, token=token, code=code)
        cluster = self._cluster
        me = self._node
        secret = operators.secret(
            cluster.config(me).cluster,
            me,
            cluster[me].clock.wall_ms() // 1000,
            cluster.signers[me].sign,
        )
        with patch.object(CredentialStore, "secret", return_value=secret):
            return await super().run(line, code=code)
