"""Fetches a cluster's own CA for a user who knows only its fingerprint, as ``gitquorum setup`` prints it."""

import re
import ssl
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory

from node.answers.nodes import Authorities
from node.command.client import request
from node.command.output import CommandError, Exit
from node.command.remote import trust


@contextmanager
def fetched_ca(url: str, given: str) -> Iterator[Path]:
    """Yields a temporary file with the CA's certificates. No credential is sent. Raises ``CommandError`` and ``NodeSilent``."""
    digits = given.lower().removeprefix("sha256:").replace(":", "")
    if not re.fullmatch("[0-9a-f]{64}", digits) or not url.startswith("https:"):
        raise CommandError("--ca-fingerprint needs an https:// URL, and sha256: with all 64 digits after it", Exit.USAGE)
    if (pinned := _authorities(url, verify=False).get(f"sha256:{digits}")) is None:
        raise CommandError(
            f"the CA of {url} has another fingerprint, so no token was sent; gitquorum setup on a node prints the right one"
        )
    with TemporaryDirectory() as folder:
        (file := Path(folder, "ca.pem")).write_text(pinned)
        with trust.trusting(file):  # during a rotation, the verified node also vouches for the second CA
            file.write_text("".join(_authorities(url, verify=True).values()) or pinned)
        yield file


def _authorities(url: str, *, verify: bool) -> dict[str, str]:
    """Returns the certificates by fingerprint. Each is encoded again, so that it holds nothing but what was hashed."""
    answer = request(url, "GET", "/-/ca", unknown=True, verify=verify)
    with suppress(KeyError, TypeError, ValueError, AttributeError):
        certificates = [
            ssl.DER_cert_to_PEM_cert(ssl.PEM_cert_to_DER_cert(each)) for each in answer.body_as(Authorities)["certificates"]
        ]
        if certificates:
            return {trust.fingerprint_of(each): each for each in certificates}
    raise CommandError(f"{url} publishes no CA of its own; omit --ca-fingerprint, or use --ca-file")
