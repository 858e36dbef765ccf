"""What opens a scheduled destination. The cluster stores it encrypted, and gives it to the process
that runs the backup."""

import asyncio

import msgspec

from node.backup import CredentialSource, Destination
from node.client.errors import CommandError, Exit
from node.ports.errors import BucketFailed


class _Secrets(msgspec.Struct, frozen=True, omit_defaults=True):
    secret: str = ""
    endpoint: str | None = None
    region: str = ""
    access_key: str = ""
    secret_key: str = ""


def secrets_of(destination: Destination) -> str:
    """Returns an empty string for a folder that is not encrypted.
    Credentials are copied from their file, which other machines do not have.
    Raises ``CommandError``."""
    if destination.path:
        secrets = _Secrets(destination.secret)
        return msgspec.json.encode(secrets).decode() if destination.secret else ""
    # Importing botocore would slow down every other use of this module.
    from node.storage.s3.credentials import BucketCredentials

    credentials = BucketCredentials(destination.credentials, "--s3-credentials", "")
    try:
        keys = asyncio.run(credentials.current())
    except BucketFailed as error:
        raise CommandError(str(error), Exit.USAGE) from error
    if keys.token:
        raise CommandError(
            "these credentials are temporary, so every scheduled backup would fail once they "
            "expire: use an access key that needs no session token",
            Exit.USAGE,
        )
    secrets = _Secrets(
        secret=destination.secret,
        endpoint=destination.endpoint,
        region=destination.region,
        access_key=keys.access_key,
        secret_key=keys.secret_key,
    )
    return msgspec.json.encode(secrets).decode()


def destination_with(name: str, secrets: str) -> Destination:
    if not secrets:
        return Destination(name)
    found = msgspec.json.decode(secrets, type=_Secrets)
    credentials = CredentialSource(access_key=found.access_key, secret_key=found.secret_key)
    return Destination(name, found.secret, found.endpoint, found.region, credentials)
