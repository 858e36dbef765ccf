"""A node says which settings it ignores."""

import pytest
from structlog.testing import capture_logs

from node.config import Config, Member
from node.service.cluster.ignored_settings import (
    IgnoredSettings,
    overridden_settings,
    unused_settings,
)
from tests.support.in_process.runtime import OPERATOR, A, InProcessCluster
from tests.support.waiting import until


async def test_an_initial_value_is_reported_once_and_until_its_command_is_run():
    async with InProcessCluster(trash_days=7) as cluster:
        service = cluster[A].service
        with capture_logs() as lines:
            await service.names.set_trash_days(30, by=OPERATOR)
            await until(lambda: service.status.state().ignored_settings)
            service.status.ignored_settings.log_new()
        (ignored,) = service.status.state().ignored_settings
        assert ignored["fix"].endswith("gitquorum repo trash --days 7")
        logged = [each for each in lines if each["event"] == "setting ignored"]
        assert 1 <= len(logged) <= len(cluster.nodes)

        await service.names.set_trash_days(7, by=OPERATOR)
        await until(lambda: not service.status.state().ignored_settings)


async def test_edits_that_the_lists_override_name_their_commands():
    async with InProcessCluster(replicas=3) as cluster:
        runtime = cluster[A].runtime
        await runtime.service.names.set_trash_days(30, by=OPERATOR)
        await until(lambda: runtime.cluster.catalog.lists.trash_days == 30)
        assert runtime.service.status.state().ignored_settings == ()

        config = cluster.config(A)
        added = Member(id="new", url="http://127.0.0.1:1", public_keys=("key",))
        edits = {"trash_days": 0, "replicas": 5, "members": (*config.members, added)}
        edited = IgnoredSettings(config.model_copy(update=edits), runtime.cluster)
        assert [each["fix"].partition("run: ")[2] for each in edited.current()] == [
            "gitquorum repo trash --days 0",
            "gitquorum node replicas 5",
            "gitquorum node add new --url http://127.0.0.1:1",
        ]


async def test_doctor_says_that_the_open_files_limit_the_connections():
    async with InProcessCluster() as cluster:
        status = cluster[A].service.status
        status.ignored_settings.limit_connections(128, files_needed=2560)
        (ignored,) = status.state().ignored_settings
        assert ignored["reason"].endswith("allows only 128 connections")
        assert "to 2560" in ignored["fix"]


@pytest.mark.parametrize(
    ("settings", "ignored"),
    [
        ({}, []),
        ({"amqp_url": "amqp://a:hunter2@localhost"}, ["amqp_url"]),
        ({"amqp_url": "amqp://a:hunter2@localhost", "transport": "amqp"}, []),
        ({"lfs_secret_key": "hunter2"}, ["lfs_secret_key"]),
        ({"ssh_port": 22, "access": "open"}, ["ssh_port"]),
        ({"plain_packs": False}, []),  # it no longer exists, but old files have it
    ],
)
def test_a_setting_of_a_feature_that_is_off_is_named_without_its_value(settings, ignored):
    found = list(unused_settings(Config.model_construct(**settings)))
    assert [each["setting"] for each in found] == ignored
    assert "hunter2" not in str(found)


def test_the_environment_overrides_the_file_only_with_another_value():
    in_file = {"port": 1, "pages": True, "host": "::", "cores": 2}
    environment = {"GITQUORUM_PORT": "2", "GITQUORUM_PAGES": "true", "GITQUORUM_HOST": "::"}
    assert [each["setting"] for each in overridden_settings(in_file, environment)] == ["port"]
