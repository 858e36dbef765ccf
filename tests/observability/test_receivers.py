"""A real Alertmanager sends alerts to the receiver given by ``--alert-to``."""

import base64
from pathlib import Path

import pytest

from node.cli.deploy.observability.files import Folder
from node.cli.deploy.observability.receiver import receiver_of
from tests.observability.programs import alertmanager, installed, tool
from tests.observability.receivers import mail_server, webhook
from tests.support.waiting import wait

pytestmark = installed

PASSWORD = 'a "word": #1 {{ ü }} \\'


def written(tmp_path: Path, to: str, smtp: str | None = None) -> Path:
    Folder(tmp_path / "home").add_alertmanager("alertmanager.yml", receiver_of(to, smtp, PASSWORD))
    return tmp_path / "home"


def test_a_mail_is_sent_with_the_configured_user_and_password(tmp_path: Path) -> None:
    with mail_server() as (address, heard):
        home = written(tmp_path, "ops@example.org", f"git@example.org@{address}")
        with alertmanager(home, tmp_path, times=60) as url:
            tool("amtool", f"--alertmanager.url={url}", "alert", "add", "alertname=Test")
            wait(lambda: "." in heard, 60, "a mail arrives")
    login = base64.b64encode(f"\0git@example.org\0{PASSWORD}".encode()).decode()
    assert {
        f"AUTH PLAIN {login}",
        "MAIL FROM:<git@example.org>",
        "RCPT TO:<ops@example.org>",
    } <= set(heard)
    assert any(line.startswith("Subject: [FIRING:1]") and "Test" in line for line in heard)


@pytest.mark.long
def test_a_lost_quorum_suppresses_related_alerts_only_in_the_same_cluster(tmp_path: Path) -> None:
    sent = ["NoWriteQuorum a", "Failing a", "NodeCutOff a", "Watchdog a", "NodeDown a", "Failing b"]
    with webhook() as (to, heard), alertmanager(written(tmp_path, to), tmp_path, times=30) as url:
        for name, cluster in map(str.split, sent):
            tool(
                "amtool",
                f"--alertmanager.url={url}",
                "alert",
                "add",
                f"alertname={name}",
                f"cluster={cluster}",
            )
        wait(lambda: len(heard) >= 3, 60, "three alerts arrive")
    told = {f"{alert['labels']['alertname']} {alert['labels']['cluster']}" for alert in heard}
    assert told == {"NoWriteQuorum a", "NodeDown a", "Failing b"}
