"""A node's TLS certificate: expiry warnings, reloading and unusable files."""

import ssl
import time
from collections.abc import Callable
from datetime import timedelta
from pathlib import Path
from unittest.mock import patch

import pytest

from node.common.crypto import tls
from node.common.crypto.tls import CertificateRefused, ServerCertificate
from tests.support.fakes.fakes import LoopClock
from tests.support.in_process.runtime import A, InProcessCluster, simulated
from tests.support.values.certificates import certify


@pytest.mark.parametrize(("days", "said"), [(15.1, ""), (13.9, "expires on"), (-1, "expired on")])
@simulated
async def test_health_warns_two_weeks_before_a_certificate_expires(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, days: float, said: str
) -> None:
    monkeypatch.setattr(LoopClock, "ahead_ms", int(1000 * time.time()) - LoopClock().wall_ms())
    certificate, key = certify(tmp_path, timedelta(days=days))
    async with InProcessCluster(tls_certificate=certificate, tls_key=key) as cluster:
        problem = cluster[A].service.status.state().problem
    assert (said in problem) if said else not problem


def other_key(folder: Path) -> None:
    kept = (folder / "cert.pem").read_bytes()
    certify(folder)
    (folder / "cert.pem").write_bytes(kept)


@pytest.mark.parametrize(
    ("damage", "said"),
    [
        (other_key, "tls.pem does not belong to .*cert.pem"),
        (
            lambda folder: (folder / "tls.pem").write_text("key"),
            "tls.pem is not an unencrypted private key in PEM",
        ),
        (
            lambda folder: (folder / "cert.pem").write_text(""),
            "cert.pem is not a certificate in PEM",
        ),
        (lambda folder: (folder / "tls.pem").unlink(), "tls.pem cannot be read: No such file"),
    ],
)
def test_unusable_files_are_reported_by_name(
    tmp_path: Path, damage: Callable[[Path], object], said: str
) -> None:
    files = certify(tmp_path)
    damage(tmp_path)
    with pytest.raises(CertificateRefused, match=said):
        ServerCertificate(*files)


def test_the_old_certificate_stays_in_use_if_a_new_key_does_not_match(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tls, "POLL_S", 0.0)
    served = ServerCertificate(*certify(tmp_path))
    before: ssl.SSLContext = served.context
    time.sleep(0.02)  # File timestamps are coarse, and the new files may have the same sizes.
    other_key(tmp_path)
    assert served.context is before
    assert "old certificate" in served.problem()
    time.sleep(0.02)
    certify(tmp_path)
    assert served.context is not before
    assert served.problem() == ""


def test_an_unreadable_key_is_loaded_after_chmod(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tls, "POLL_S", 0.0)
    served = ServerCertificate(*certify(tmp_path))
    time.sleep(0.02)  # File timestamps are coarse, and the new files may have the same sizes.
    _, key = certify(tmp_path)
    with patch.object(
        ssl.SSLContext, "load_cert_chain", side_effect=PermissionError(13, "Permission denied")
    ):
        assert "cannot be read" in served.problem()
    time.sleep(0.02)  # file timestamps are coarse
    key.chmod(0o640)
    assert served.problem() == ""
