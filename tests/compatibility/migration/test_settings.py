"""Tests that settings and clients from release c5eb477 still work, and that no node is exposed to
the network implicitly."""

import json
import subprocess
import sys

import pytest

from api.app import create_app
from node.cli.client.errors import CommandError
from node.cli.deploy.local.home import BrokerChoice, Cluster, ClusterNode
from node.cluster.peers.partition import Isolation
from node.common.ports.errors import JournalRefused
from node.config import Config
from node.migrations.first_local_cluster import missing_in_compose, prepare_migration
from node.migrations.first_settings import STAYS_OPEN, migrate_settings
from node.service.checks.health import open_to_network
from tests.compatibility.migration.sample import open_journal, unpack
from tests.support.asgi import ask
from tests.support.fakes.command_cluster import Recorder
from tests.support.in_process.runtime import A
from tests.support.in_process.site import site


@pytest.fixture
def config(tmp_path, monkeypatch):
    monkeypatch.delenv("GITQUORUM_ACCESS", raising=False)
    return unpack(tmp_path).with_name("node.toml")


def files(folder):
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}


def cluster_in(*folders):
    return Cluster(
        "gitquorum",
        tuple(ClusterNode(folder.name, 0, folder) for folder in folders),
        BrokerChoice(),
    )


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_migration_keeps_access_open_if_the_node_listens_on_loopback(config, encoding):
    config.write_text(config.read_text(), encoding=encoding)
    assert [migrate_settings(config), migrate_settings(config)] == [True, False]
    assert Config.from_file(config).access == "open"
    assert config.stat().st_mode & 0o777 == 0o600


async def test_migration_does_not_open_access_if_access_is_configured_or_the_journal_is_new(
    config, monkeypatch
):
    monkeypatch.setenv("GITQUORUM_ACCESS", "tokens")
    assert not migrate_settings(config)
    await open_journal(config.with_name("data")).close()
    monkeypatch.delenv("GITQUORUM_ACCESS")
    assert not migrate_settings(config)


@pytest.mark.parametrize("line", ['host = "0.0.0.0"', 'public_url = "https://proxy.example.org"'])
def test_the_migration_error_for_an_exposed_node_suggests_valid_settings(config, line):
    config.write_text(config.read_text().replace('host = "127.0.0.1"', line))
    before = files(config.parent)
    with pytest.raises(JournalRefused) as refused:
        migrate_settings(config)
    assert files(config.parent) == before
    lines = [
        line
        for line in str(refused.value).splitlines()
        if line.startswith(" ") and "tokens" not in line
    ]
    config.write_text("\n".join([*lines, config.read_text()]))
    assert not migrate_settings(config)
    assert "git.example.org" in Config.from_file(config).hosts


def test_the_up_command_configures_open_access_even_if_the_node_has_no_data(config, tmp_path):
    lost = tmp_path / "lost"
    lost.mkdir()
    (lost / "node.toml").write_text(config.read_text())
    output = Recorder()
    prepare_migration(cluster_in(tmp_path, lost), output)
    assert Config.from_file(lost / "node.toml").access == "open"
    assert STAYS_OPEN in output.said


def test_the_up_command_changes_nothing_if_a_repository_has_the_reserved_access_name(
    config, tmp_path
):
    (tmp_path / "data/GitQuorum/Access.git").mkdir(parents=True)
    before = files(tmp_path)
    with pytest.raises(CommandError, match="git clone --mirror"):
        prepare_migration(cluster_in(tmp_path), Recorder())
    assert files(tmp_path) == before


def test_init_compose_lists_the_settings_missing_from_an_old_configuration(config, tmp_path):
    assert "plaintext = true" in missing_in_compose(cluster_in(tmp_path))[1]
    config.write_text(f"plaintext = true\n{config.read_text()}")
    assert not missing_in_compose(cluster_in(tmp_path))


async def test_drills_require_the_drill_token_even_with_open_access(tmp_path):
    settings = {"access": "open", "public_url": "https://git.example.org", "drill_token": "s" * 16}
    async with site(tmp_path, **settings) as running:
        app = create_app(running.service, running.cluster.config(A), isolation=Isolation())
        for token, status in (("", 404), ("t" * 16, 404), ("s" * 16, 200)):
            assert (
                await ask(app, "GET", "/drill/isolation", headers={"X-Gitquorum-Drill": token})
            ).status == status
        health = (await ask(app, "GET", "/health")).json
    (check,) = open_to_network({ClusterNode(A, 0, tmp_path): {"health": health}})
    assert "anyone who can reach node-1" in check.detail


async def test_only_cluster_admins_see_the_path_of_a_repository(tmp_path):
    async with site(tmp_path) as running:
        owner = await running.account("ada")
        admin = await running.account("bob", admin=True)
        await running.create("ada/Web")
        for caller, path in ((owner, ""), (admin, "/nowhere/ada/Web.git")):
            shown = await ask(
                caller.app,
                "GET",
                "/repos/ada/Web",
                headers={"Authorization": f"Bearer {caller.token}"},
            )
            assert shown.json["path"] == path


def test_the_audit_can_read_an_unmigrated_journal(config, tmp_path):
    before = files(tmp_path)
    printed = subprocess.check_output(
        [sys.executable, "-P", "-m", "node", "-C", tmp_path, "audit", "--json"]
    )
    assert "alice/busy" in str(json.loads(printed))
    assert files(tmp_path) == before
