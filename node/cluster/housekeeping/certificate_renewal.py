"""Renews this node's TLS certificate when it is due (``crypto/renewal.py``).

The cluster's time decides, so that one wrong clock does not replace a good certificate. If a
certificate was issued under a wrong clock anyway, it is due as soon as the time is right again.
"""

import asyncio

import structlog

from node.cluster.peers.clocks import ClusterClock
from node.common.crypto.keys import KeyRefused
from node.common.crypto.tls import ServerCertificate

CHECK_S = 10.0
"""A check reads no file unless one has changed."""
RETRY_S = 600.0

log = structlog.get_logger()


async def keep_renewed(certificate: ServerCertificate, clock: ClusterClock) -> None:
    while True:
        pause_s = CHECK_S
        if certificate.validity.is_due(clock.bounds()):
            try:
                now = await clock.refreshed()
                renewed = await asyncio.to_thread(certificate.renew_if_due, now)
                if renewed:
                    log.info("certificate renewed", ends=renewed.not_valid_after_utc.isoformat())
            except (KeyRefused, OSError, ValueError) as error:
                log.warning("certificate not renewed", reason=str(error))
                pause_s = RETRY_S
        await asyncio.sleep(pause_s)
