"""Whatever a backup can say about the world outside has a rule for a restored cluster."""

from typing import Literal, get_args, get_origin

import pytest

from node.cli.deploy.setup import saved_settings
from node.cli.deploy.setup.saved_services import saved_services
from node.cli.deploy.setup.saved_settings import Service, for_restore
from node.cluster.membership.welcome import OWN
from node.common.answers.records import ShownRecord
from node.config import Config
from node.records.catalog.backup_schedules import Plan, Schedule
from node.service.metadata.records import Asset, Release, Status
from tests.support.fakes.s3 import bucket

SETTINGS = {
    "never saved, or replaced": {*OWN, "original_urls"} - {"public_url"},
    "unused until the takeover": {*saved_settings.ORIGINAL_URLS, *saved_settings.HELD_TARGETS},
    "a service": {name for names in saved_settings.SETTINGS_OF.values() for name in names},
    "concerns only incoming requests": {"host_names", "trusted_proxies", "metrics_host"},
    "names nothing outside": {"cluster", "quorum", "consistency", "drill_token"},
}
RECORD_FIELDS = {
    "unused until the takeover": "url plan destination secrets fallbacks email",
    "never restored": "node running backup verification unconfirmed_email muted_count",
    "only compared with what a client presents": "links jobs origin",
    "a user's text, shown unchanged": (
        "about team description target_url name body label autolinks commit_email"
    ),
    "names nothing outside": """
        protect tokens keys members renamed_to topics grants lost_files unfinished repos by format
        secret content_type refs deleted overwrite commit context creator rights sha256 uploader tag
        unused_events events imported muted email_issuer made_with forbidden_methods
        target author assets at_minute zone verify_days keep proposals creators
    """,
}


def holds_text(annotation):
    if annotation in (bool, int, float, type(None)) or get_origin(annotation) is Literal:
        return False
    return not get_args(annotation) or any(map(holds_text, get_args(annotation)))


def test_every_setting_that_could_name_something_outside_is_classified():
    names = {name for name, field in Config.model_fields.items() if holds_text(field.annotation)}
    classified = set().union(*SETTINGS.values())
    assert names - classified == set()
    assert classified - Config.model_fields.keys() == set()


@pytest.mark.parametrize("record", [ShownRecord, Status, Release, Asset, Plan, Schedule])
def test_every_restored_field_that_could_name_something_outside_is_classified(record):
    names = {name for name, kind in record.__annotations__.items() if holds_text(kind)}
    assert names.difference(" ".join(RECORD_FIELDS.values()).split()) == set()


def test_a_second_restore_withholds_the_urls_of_the_cluster_that_it_copies():
    saved = {"public_url": "https://new.example.org", "original_urls": ["https://old.example.org"]}
    assert for_restore(saved, ())["original_urls"] == ["https://new.example.org"]


def test_each_lost_service_is_reported_with_the_option_that_leaves_it_out(tmp_path, monkeypatch):
    monkeypatch.setattr("node.storage.lfs.bucket.RETRY_PAUSES_S", ())
    with bucket() as server:
        url = server.environment["AWS_ENDPOINT_URL_S3"]
        saved = {
            "lfs_store": "s3://files/large",
            "lfs_endpoint": url,
            "lfs_access_key": "key",
            "lfs_secret_key": "secret",
            "pre_receive": str(tmp_path / "policy"),
            "issuers": [{"url": url}],
            "otlp_url": url,
        }
        (tmp_path / "policy").touch()
        assert next(saved_services(saved, tmp_path / "node", dry_run=True)).state == "ok"
        assert [method for method, _ in server.requests] == ["HEAD"]
        assert [each.state for each in saved_services(saved, tmp_path / "node")] == ["ok"] * 4
    (tmp_path / "policy").unlink()

    found = list(saved_services(saved, tmp_path / "node"))
    assert [each.state for each in found] == ["problem", "problem", "note", "note"]
    without = [Service(each.fix.partition("--without ")[2]) for each in found]
    assert for_restore(saved, without) == {}
