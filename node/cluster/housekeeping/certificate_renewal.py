"""Renews this node's TLS certificate when it is due (``crypto/renewal.py``).

The cluster's time decides, so that one wrong clock does not replace a good certificate. If a
certificate was issued under a wrong clock anyway, it is due as soon as the time is right again.
"""

import asyncio

import structlog

from node.cluster.peers.clocks import ClusterClock
from node.common.crypto.keys import KeyRefused
from node.common.crypto.tls import ServerCertificate
from node.common.jobs import Periodic

CHECK_S = 10.0
"""A check reads no file unless one has changed."""
RETRY_S = 600.0

log = structlog.get_logger()


def certificate_renewal(certificate: ServerCertificate, clock: ClusterClock) -> Periodic:
    async def renew() -> None:
        now = await clock.refreshed()
        renewed = await asyncio.to_thread(certificate.renew_if_due, now)
        if renewed:
            log.info("certificate renewed", ends=renewed.not_valid_after_utc.isoformat())

    return Periodic(
        "certificate_renewal",
        renew,
        first_s=0,
        every_s=CHECK_S,
        only_if=lambda: certificate.validity.is_due(clock.bounds()),
        expected=(KeyRefused, OSError, ValueError),
        on_error=lambda error: log.warning("certificate not renewed", reason=str(error)),
        retry_s=RETRY_S,
    )
