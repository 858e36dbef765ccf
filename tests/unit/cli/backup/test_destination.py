"""Tests how the commands read a destination, its secret and its credentials. None sends a
request."""

import os
import stat
from pathlib import Path

import pytest

from node.__main__ import main
from node.cli.backup import new_secret
from node.cli.client.errors import Exit
from node.cli.command.backup.destination import destination_of
from node.cli.command.options import StoreOptions
from tests.support.exits import refused

PLAIN = StoreOptions(no_encryption=True)


@pytest.fixture(autouse=True)
def environment(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    for name in [each for each in os.environ if each.startswith("AWS_")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("AWS_ENDPOINT_URL", "http://127.0.0.1:1/")
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "id")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "hunter2")


@pytest.mark.parametrize(
    "text",
    [
        "gs://company/git",
        "https://user:hunter2@example.org/git",
        "file:///backup",
        "S3://company/git",
        "s3:/company/git",
        "s3:company/git",
        " s3://company/git",
        "s3://",
        "s3://Company/git",
        "s3://company/../git",
        "s3://company/a//b",
        "s3://company/git?x=1",
        "host:/backup",
    ],
)
def test_anything_else_that_looks_like_a_url_is_refused(text):
    with refused(Exit.USAGE, "^backups are kept in a folder or in s3://BUCKET/PREFIX"):
        destination_of(text, PLAIN)


@pytest.mark.parametrize(
    "command",
    [
        "backup URL --node http://127.0.0.1:1",
        "backup list URL",
        "backup verify URL",
        "backup prune URL --keep 1",
        "restore URL --node http://127.0.0.1:1",
        "repo recover --all --into URL --node http://127.0.0.1:1",
    ],
)
def test_no_command_takes_another_scheme_for_a_folder(command, capsys):
    assert main(command.replace("URL", "gs://company/git").split()) == Exit.USAGE
    assert "other URLs do not work" in " ".join(capsys.readouterr().err.split())
    assert not os.listdir()


@pytest.mark.parametrize("text", ["backup", "/mnt/a:b/git", "./s3:", "git-12:30"])
def test_a_colon_does_not_make_a_folder_a_url(text):
    assert destination_of(text, StoreOptions()).path == Path(text)


def test_a_bucket_is_encrypted_unless_the_operator_declines():
    with refused(Exit.USAGE, "--secret-file FILE, or decline with --no-encryption"):
        destination_of("s3://company/git", StoreOptions())
    assert destination_of("s3://company/git/", PLAIN).quoted == "s3://company/git --no-encryption"


def test_options_for_a_bucket_are_refused_for_a_folder():
    with refused(Exit.USAGE, "is a folder"):
        destination_of("company/git", StoreOptions(s3_region="eu-west-1"))


def test_a_bucket_without_credentials_is_refused_before_any_request(monkeypatch):
    monkeypatch.delenv("AWS_SECRET_ACCESS_KEY")
    with refused(Exit.USAGE, "needs credentials"):
        destination_of("s3://company/git", PLAIN)


@pytest.mark.parametrize("endpoint", ["s3.example.org", "https://a:b@example.org", "http://h:x"])
def test_a_malformed_endpoint_is_refused(endpoint):
    with refused(Exit.USAGE, "write the S3 endpoint like"):
        destination_of("s3://company/git", StoreOptions(no_encryption=True, s3_endpoint=endpoint))


def test_a_new_secret_is_private_and_never_replaces_one():
    assert main(["backup", "new-secret", "secret"]) == Exit.OK
    before = Path("secret").read_text()
    assert stat.S_IMODE(os.stat("secret").st_mode) == 0o600
    assert main(["backup", "new-secret", "secret"]) == Exit.USAGE
    assert Path("secret").read_text() == before


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_secret_is_read_as_editors_save_it_and_is_never_shown(encoding):
    secret = new_secret()
    Path("secret").write_text(f"# ours\r\n\r\n {secret.lower()} \r\n", encoding)
    found = destination_of("s3://company/git", StoreOptions(secret_file=Path("secret")))
    assert found.secret == secret
    assert found.quoted == "s3://company/git --secret-file secret"
    assert secret not in repr(found)
    assert "hunter2" not in repr(found)


@pytest.mark.parametrize(
    "text",
    ["", new_secret()[:-1], f"{new_secret()}\n{new_secret()}"],
    ids=["empty", "short", "two"],
)
def test_an_unusable_secret_never_means_no_encryption(text, monkeypatch):
    monkeypatch.setenv("GITQUORUM_BACKUP_SECRET", text)
    with refused(Exit.USAGE, "must have exactly one secret"):
        destination_of("folder", StoreOptions())
