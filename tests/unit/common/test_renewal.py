"""A node renews a certificate of the cluster's own CA, and says what to do if it cannot."""

import asyncio
import os
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from structlog.testing import capture_logs

from node.__main__ import main
from node.cli.deploy import authority
from node.cli.deploy.local.home import Home
from node.cli.diagnose.doctor.settings import node_configuration
from node.cluster.housekeeping.certificate_renewal import CHECK_S
from node.common.crypto import key_files, tls
from node.common.crypto.authority import (
    AUTHORITY_DAYS,
    CERTIFICATE_DAYS,
    Authority,
    names_in,
    read_authorities,
    write_authorities,
)
from node.common.crypto.certificates import private_pem
from node.common.crypto.keys import KeyRefused
from node.common.crypto.renewal import renew_if_due, repair_pair
from node.common.crypto.tls import CertificateRefused, ServerCertificate
from node.common.crypto.validity import Validity
from node.protocol.model.times import END_MS, Now
from tests.support.fakes.fakes import LoopClock
from tests.support.in_process.runtime import InProcessCluster, simulated
from tests.support.values.certificates import certify

NAMES = [x509.DNSName("git1.example.org"), x509.DNSName("git.example.org")]


def in_days(days: float) -> datetime:
    return datetime.now(UTC) + timedelta(days=days)


def ms(days: float) -> int:
    return int(1000 * in_days(days).timestamp())


def issued(folder: Path, days: float = 0, names: list[x509.DNSName] = NAMES) -> tuple[Path, Path]:
    """Issues a certificate under a clock that is ``days`` ahead."""
    if not (folder / "ca.pem").exists():
        authority.create(folder)
    files = folder / "cert.pem", folder / "tls.pem"
    read_authorities(folder)[0].issue(names, *files, in_days(days))
    return files


@pytest.mark.parametrize(
    ("days", "due"), [(0, False), (-720, False), (-740, True), (-830, True), (3, True)]
)
def test_a_renewal_changes_only_the_dates(tmp_path, days, due):
    file, key = issued(tmp_path, days)
    before = key_files.state_of(key)
    assert bool(renew_if_due(file, key, Now.exactly(ms(0)))) == due
    validity = ServerCertificate(file, key).validity
    assert validity.finding(in_days(0)) is None
    assert names_in(validity.certificate) == NAMES
    assert key_files.state_of(key) == before


@pytest.mark.parametrize("kind", ["self-signed", "the operator's CA with its key"])
def test_a_certificate_of_another_ca_is_never_touched(tmp_path, monkeypatch, kind):
    if kind == "self-signed":
        authority.create(tmp_path)
        file, key = certify(tmp_path, timedelta(days=-1))
    else:
        monkeypatch.setattr("node.common.crypto.authority.AUTHORITY_NAME", "Example Ltd")
        file, key = issued(tmp_path, -830)
    before = file.read_bytes()
    assert renew_if_due(file, key, Now.exactly(ms(0))) is None
    key.write_bytes(private_pem(ec.generate_private_key(ec.SECP256R1())))
    assert not repair_pair(file, key)
    assert file.read_bytes() == before


@pytest.mark.parametrize(
    ("earliest", "own", "latest"),
    [(0, 900, 900), (0, 0, 900), (-900, -900, -900), (9000, 9000, 9000)],
    ids=[
        "this clock is ahead",
        "the other clock is ahead",
        "before the CA began",
        "after the CA ended",
    ],
)
def test_a_wrong_clock_does_not_replace_a_good_certificate(tmp_path, earliest, own, latest):
    assert renew_if_due(*issued(tmp_path), Now(ms(earliest), ms(own), ms(latest))) is None


def test_a_certificate_issued_under_a_wrong_clock_is_replaced_when_the_clock_is_right(tmp_path):
    file, key = issued(tmp_path)
    assert renew_if_due(file, key, Now(0, ms(900), END_MS)), (
        "a node that hears no peer has only its own clock"
    )
    assert "is not valid before" in Validity.of(file).finding(in_days(0)).detail
    assert renew_if_due(file, key, Now.exactly(ms(0)))
    assert Validity.of(file).finding(in_days(0)) is None


@pytest.mark.parametrize("switch", [False, True])
def test_a_renewal_leaves_a_rotation_at_its_step(tmp_path, switch):
    files = issued(tmp_path)
    both = [*read_authorities(tmp_path), Authority.new()]
    write_authorities(both, *files, switch=switch)
    assert both[switch].has_issued(renew_if_due(*files, Now.exactly(ms(800))))
    assert both[switch].has_issued(authority.issue(tmp_path, ["localhost"]))


def test_a_renewal_gives_way_to_a_command_that_changes_the_keys(tmp_path, monkeypatch):
    monkeypatch.setattr(key_files, "LOCK_PAUSE_S", 0)
    files = issued(tmp_path, -830)
    with key_files.locked(tmp_path), pytest.raises(KeyRefused, match="another command"):
        renew_if_due(*files, Now.exactly(ms(0)))


def test_a_key_that_a_crash_left_without_its_certificate_gets_one_at_the_start(tmp_path):
    file, key = issued(tmp_path)
    assert not repair_pair(file, key)
    key.write_bytes(private_pem(ec.generate_private_key(ec.SECP256R1())))
    with pytest.raises(CertificateRefused):
        ServerCertificate(file, key)
    assert repair_pair(file, key)
    assert names_in(ServerCertificate(file, key).validity.certificate) == NAMES


@simulated
async def test_a_running_node_renews_at_its_start_and_later(tmp_path, monkeypatch):
    monkeypatch.setattr(tls, "POLL_S", 0.0)
    monkeypatch.setattr(LoopClock, "ahead_ms", ms(0) - LoopClock().wall_ms())
    file, key = issued(tmp_path, -830)
    monkeypatch.setattr(asyncio, "to_thread", in_this_thread)
    with capture_logs() as logs:
        async with InProcessCluster(tls_certificate=file, tls_key=key):
            await asyncio.sleep(CHECK_S / 2)
            assert Validity.of(file).ends_at > in_days(CERTIFICATE_DAYS - 2)
            issued(tmp_path, -760)
            await asyncio.sleep(2 * CHECK_S)
            assert Validity.of(file).ends_at > in_days(CERTIFICATE_DAYS - 2)
    assert [each["event"] for each in logs].count("certificate renewed") == 2


async def in_this_thread(function, *arguments):
    """Simulated time would not wait for a thread."""
    return function(*arguments)


def test_the_end_of_the_ca_is_announced_and_counts_as_the_end_of_the_certificate(tmp_path):
    validity = Validity.of(issued(tmp_path, AUTHORITY_DAYS - 300)[0])
    assert validity.ends_at < in_days(AUTHORITY_DAYS)
    assert validity.finding(in_days(AUTHORITY_DAYS - 200)) is None
    assert "gitquorum ca rotate --finish" in validity.finding(in_days(AUTHORITY_DAYS - 170)).fix
    assert "gitquorum ca rotate --now" in validity.finding(in_days(AUTHORITY_DAYS)).fix


def test_the_advice_depends_on_what_prevents_the_renewal(tmp_path, monkeypatch):
    def fix(names=NAMES):
        return Validity.of(issued(tmp_path, -780, names)[0]).finding(in_days(0)).fix

    assert fix() == "gitquorum renew-certificate"
    assert "gitquorum init --helm dev/git" in fix([x509.DNSName("*.git-nodes.dev.svc")])
    monkeypatch.setattr(os, "access", lambda *_: False)
    assert "on the container's host: gitquorum -C FOLDER renew-certificate" in fix()
    (tmp_path / "ca.key").unlink()
    assert "copy ca.key" in Validity.of(tmp_path / "cert.pem").finding(in_days(0)).fix


def test_the_command_that_doctor_prints_renews_the_certificate(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert main(["init", "--url", "https://127.0.0.1:3001"]) == 0
    folder = next(tmp_path.glob("127.0.0.1*"))
    (node,) = Home(folder).load().nodes
    issued(folder, -830)
    found = node_configuration(node)
    assert found.state == "problem"
    assert main(found.commands[0].split()[1:]) == 0
    assert node_configuration(node).state == "ok"


@pytest.mark.parametrize("days", [100, 0.5], ids=["the CA ends first", "the CA has expired"])
def test_the_command_promises_no_more_time_than_the_ca_has(tmp_path, monkeypatch, capsys, days):
    monkeypatch.chdir(tmp_path)
    assert main(["init", "--url", "https://127.0.0.1:3001"]) == 0
    monkeypatch.setattr("node.common.crypto.authority.AUTHORITY_DAYS", days)
    folder = next(tmp_path.glob("127.0.0.1*"))
    authority.create(folder)
    ends_at = Validity.of(issued(folder)[0]).ends_at
    capsys.readouterr()
    code = main(["-C", str(folder), "renew-certificate"])
    said = " ".join("".join(capsys.readouterr()).split())
    assert (code == 0) == (days > 1)
    assert (f"valid until {ends_at:%Y-%m-%d}" if code == 0 else "ca rotate --now") in said


def test_the_command_only_warns_if_the_clock_is_before_the_start_of_the_ca(
    tmp_path, monkeypatch, capsys
):
    class Behind(datetime):
        @classmethod
        def now(cls, tz=None):
            return datetime.now(tz) - timedelta(days=830)

    monkeypatch.chdir(tmp_path)
    assert main(["init", "--url", "https://127.0.0.1:3001"]) == 0
    monkeypatch.setattr("node.cli.command.local.authority.datetime", Behind)
    assert main(["-C", str(next(tmp_path.glob("127.0.0.1*"))), "renew-certificate"]) == 0
    assert "clock seems to be behind" in " ".join(capsys.readouterr().err.split())
