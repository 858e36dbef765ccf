"""A fake bucket for backups, with the secret and the settings that reach it, and small
backups that need no cluster."""

import os
from contextlib import contextmanager
from hashlib import sha256
from unittest.mock import patch

import msgspec

from node.cli.backup import CredentialSource, Destination, new_secret, verify_backups
from node.cli.backup.folder.backup_set import Backup, Saved, file_of
from node.cli.backup.folder.concurrency import Overtaken
from node.cli.backup.folder.opening import writing
from tests.support.fakes.command_cluster import Recorder
from tests.support.fakes.s3 import bucket
from tests.support.values.backup import NAME, SIGNERS, snapshot

SECRET = new_secret()
URL = "s3://files/git"


@contextmanager
def backup_bucket():
    """Yields the server. Commands reach it through the environment, and retry without a pause."""
    with (
        bucket() as server,
        patch.dict(os.environ, server.environment),
        patch.multiple("node.cli.backup.stores.bucket", RETRY_PAUSES_S=(0,) * 5, OUTAGE_S=0),
    ):
        server.put_at = None
        server.page = 1000
        yield server


def destination(server, name=URL, *, secret=SECRET, access_key="key"):
    endpoint = server.environment["AWS_ENDPOINT_URL_S3"]
    return Destination(name, secret, endpoint, credentials=CredentialSource(access_key, "secret"))


def back_up(where, version, at=""):
    """Adds a backup whose only snapshot depends on ``version``, and starts over as a run does."""
    made = snapshot(at_ms=version)
    with writing(where) as folder:
        for _ in range(5):
            folder.begin()
            saved = Saved(
                made.register.position,
                folder.stored.put([msgspec.json.encode(made.page(0))], "snapshot"),
            )
            try:
                return folder.add(Backup(at or f"v{version}", SIGNERS, {NAME: saved}, {}, ()))
            except Overtaken:
                continue
    raise AssertionError("the run is always overtaken")


def sound_backups(where):
    verified = verify_backups(where, Recorder())
    assert not verified.damages
    return [each.at for each in verified.backups]


def put(folder, content):
    digest = sha256(content).hexdigest()
    pieces = (content[at : at + 30_000] for at in range(0, len(content), 30_000))
    assert folder.stored.put(pieces, "lfs", digest, len(content)) == digest
    return file_of(digest, "lfs")
