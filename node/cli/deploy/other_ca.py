"""A new node in a cluster whose clients expect a certificate from another CA, such as certbot's.

Neither an invitation nor a backup has that certificate. The node gets the one that its machine had
before, if any. Otherwise it starts with one from the cluster's CA, and a file in its folder makes
``doctor`` ask for the right one.
"""

from pathlib import Path

from node.cli.client.progress import Reporter
from node.cli.deploy import authority
from node.common.crypto.acceptance import refusal_by
from node.common.crypto.certificates import OTHER_CA, issued_by_cluster
from node.common.crypto.tls import ServerCertificate
from node.common.net.tls import client_context
from node.common.text.files import read_toml
from node.storage.files import write_private_text
from node.storage.reset import FORMER


def expect_other_ca(folder: Path) -> None:
    explanation = "Clients expect a certificate from another CA: gitquorum install-certificate\n"
    write_private_text(folder / OTHER_CA, explanation)


def had_other_ca(folder: Path) -> bool:
    return _former_pair(folder) is not None


def keep_certificate(folder: Path, host: str, reporter: Reporter) -> None:
    """If clients expect another CA, takes the former node's certificate, or else warns."""
    if not (folder / OTHER_CA).exists():
        return
    pair = _former_pair(folder)
    if pair and _is_trusted_here(*pair, host):
        certificate, key = pair
        # The certificate is written last, because its presence means that both files exist.
        write_private_text(folder / authority.KEY, key.read_bytes())
        write_private_text(folder / authority.CERTIFICATE, certificate.read_bytes())
        (folder / OTHER_CA).unlink()
        reporter.progress("kept this machine's certificate from another CA")
    else:
        reporter.warning(
            "the cluster's clients expect a certificate from another CA; afterwards, run: "
            "gitquorum install-certificate FOLDER"
        )


def _former_pair(folder: Path) -> tuple[Path, Path] | None:
    """Returns the certificate and key of the last node that was put aside, if another CA issued
    the certificate."""
    try:
        file = max(folder.glob(f"{FORMER}/*/node.toml"))
        settings = read_toml(file)
        certificate = file.parent / settings["tls_certificate"]
        key = file.parent / settings["tls_key"]
        return None if issued_by_cluster(certificate.read_bytes()) else (certificate, key)
    except OSError, ValueError, KeyError:
        return None


def _is_trusted_here(certificate: Path, key: Path, host: str) -> bool:
    """``setup`` is a client of the new node, and could not finish with any other certificate."""
    try:
        served = ServerCertificate(certificate, key)
    except ValueError:
        return False
    return not refusal_by(client_context(), served, host)
