"""What opens a scheduled destination. The cluster stores it encrypted, and gives it to the process
that runs the backup."""

import asyncio

import msgspec

from node.cli.backup.destination import Destination
from node.cli.client.errors import CommandError, Exit
from node.common.ports.errors import BucketFailed
from node.storage.s3.credential_source import CredentialSource
lazy from node.storage.s3.credentials import BucketCredentials


class _Secrets(msgspec.Struct, frozen=True, omit_defaults=True):
    secret: str = ""
    endpoint: str | None = None
    region: str = ""
    access_key: str = ""
    secret_key: str = ""
    role: bool = False
    virtual_host: bool = False
    ca: str = ""


def secrets_of(destination: Destination) -> str:
    """Returns an empty string for a folder that is not encrypted. Credentials and certificates are
    copied from their files, which other machines do not have. Raises ``CommandError``."""
    if destination.path:
        secrets = _Secrets(destination.secret)
        return msgspec.json.encode(secrets).decode() if destination.secret else ""
    role = bool(destination.credentials.role_region)
    access_key, secret_key = ("", "") if role else _permanent_keys(destination.credentials)
    secrets = _Secrets(
        secret=destination.secret,
        endpoint=destination.endpoint,
        region=destination.region,
        access_key=access_key,
        secret_key=secret_key,
        role=role,
        virtual_host=destination.virtual_host,
        ca=destination.ca,
    )
    return msgspec.json.encode(secrets).decode()


def _permanent_keys(source: CredentialSource) -> tuple[str, str]:
    credentials = BucketCredentials(source, "--s3-credentials", "")
    try:
        keys = asyncio.run(credentials.current())
    except BucketFailed as error:
        raise CommandError(str(error), Exit.USAGE) from error
    if keys.token:
        raise CommandError(
            "these credentials are temporary, so every scheduled backup would fail once they "
            "expire: use an access key that needs no session token, or --s3-role",
            Exit.USAGE,
        )
    return keys.access_key, keys.secret_key


def destination_with(name: str, secrets: str) -> Destination:
    if not secrets:
        return Destination(name)
    found = msgspec.json.decode(secrets, type=_Secrets)
    credentials = CredentialSource(
        found.access_key, found.secret_key, role_region=found.region if found.role else ""
    )
    return Destination(
        name=name,
        secret=found.secret,
        endpoint=found.endpoint,
        region=found.region,
        credentials=credentials,
        virtual_host=found.virtual_host,
        ca=found.ca,
    )
