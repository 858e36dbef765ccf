"""A fake bucket for backups, with the secret and the settings that reach it."""

import os
from contextlib import contextmanager
from unittest.mock import patch

from node.backup import CredentialSource, Destination, new_secret
from tests.support.fakes.s3 import bucket

SECRET = new_secret()
URL = "s3://files/git"


@contextmanager
def backup_bucket():
    """Yields the server. Commands reach it through the environment, and retry without a pause."""
    with (
        bucket() as server,
        patch.dict(os.environ, server.environment),
        patch.multiple("node.backup.stores.bucket", RETRY_PAUSES_S=(0,) * 5, OUTAGE_S=0),
    ):
        server.put_at = None
        server.page = 1000
        yield server


def destination(server, name=URL, *, secret=SECRET, access_key="key"):
    endpoint = server.environment["AWS_ENDPOINT_URL_S3"]
    return Destination(name, secret, endpoint, credentials=CredentialSource(access_key, "secret"))
