"""The argument and options that say where backups are, and how to reach and decrypt them."""

import os
import re
from pathlib import Path
from typing import Annotated
from urllib.parse import urlsplit

import typer

from node.cli.backup import DEFAULT_REGION, CredentialSource, Destination, is_url, secret_in
from node.cli.client.connection.trust import CERTIFICATE
from node.cli.client.errors import CommandError, Exit
from node.cli.command.options import From, StoreOptions
from node.common.text.files import InvalidFile, read_text

SECRET_VARIABLE = "GITQUORUM_BACKUP_SECRET"
CA_BYTES_MAX = 8 * 1024
"""About four certificates. A schedule stores them, and is written again with each of its runs."""


def destination_of(text: str, store: StoreOptions) -> Destination:
    """Options take precedence over the environment. Raises ``CommandError`` (USAGE)."""
    if not text:
        raise CommandError("name a folder or s3://BUCKET/PREFIX", Exit.USAGE)
    name = Destination(text.rstrip("/")).name if is_url(text) else Destination.of(Path(text)).name
    secret = _secret(store)
    if not is_url(name):
        if store != StoreOptions(store.secret_file, store.no_encryption):
            raise CommandError(
                f"{name} is a folder, so the --s3 options do not apply; "
                "write a bucket as s3://BUCKET/PREFIX",
                Exit.USAGE,
            )
        return Destination(name, secret, options=store.arguments)
    if not (secret or store.no_encryption):
        raise CommandError(
            "backups in a bucket are encrypted: name the secret with --secret-file FILE, or "
            "decline with --no-encryption. For new backups, create a secret with: "
            "gitquorum backup new-secret FILE",
            Exit.USAGE,
        )
    endpoint = _endpoint(store)
    return Destination(
        name=name,
        secret=secret,
        endpoint=endpoint,
        region=_region(store),
        credentials=_credentials(store),
        options=store.arguments,
        virtual_host=store.s3_virtual_host,
        ca="" if endpoint and endpoint.startswith("http:") else _private_ca(),
    )


def _from_arguments(
    path: Annotated[
        str,
        typer.Argument(
            description="The folder of backups, or s3://BUCKET/PREFIX.", metavar="FOLDER"
        ),
    ],
    store: Annotated[StoreOptions, From(StoreOptions)],
) -> Destination:
    return destination_of(path, store)


BackupFolder = Annotated[Path | Destination, From(_from_arguments)]


def _secret(store: StoreOptions) -> str:
    if store.no_encryption:
        if store.secret_file:
            raise CommandError("give either --secret-file or --no-encryption", Exit.USAGE)
        return ""
    if store.secret_file:
        origin = str(store.secret_file)
        text = _read(store.secret_file, "--secret-file")
    elif SECRET_VARIABLE in os.environ:
        origin = SECRET_VARIABLE
        text = os.environ[SECRET_VARIABLE]
    else:
        return ""
    secret = secret_in(text)
    if secret is None:
        raise CommandError(
            f"{origin} must have exactly one secret, a line that begins with AGE-SECRET-KEY-1; "
            "if it has one, look for a typing error",
            Exit.USAGE,
        )
    return secret


def _read(file: Path, option: str) -> str:
    """Errors do not name the file, in case the user has given the secret in its place."""
    try:
        return read_text(file, errors="replace")
    except OSError as error:
        problem = f"the file in {option} cannot be read: {error.strerror}"
        raise CommandError(problem, Exit.USAGE) from error
    except InvalidFile as error:
        raise CommandError(str(error), Exit.USAGE) from error


def _endpoint(store: StoreOptions) -> str | None:
    text = store.s3_endpoint or _variable("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL")
    if text and not _is_plain_url(text):
        raise CommandError("write the S3 endpoint like https://s3.example.org", Exit.USAGE)
    return text.rstrip("/") or None


def _is_plain_url(text: str) -> bool:
    try:
        parts = urlsplit(text)
        has_address = parts.hostname and parts.port != 0
    except ValueError:
        return False
    return bool(has_address and re.fullmatch(r"https?://[\w.:/\[\]~-]+", text, re.ASCII))


def _private_ca() -> str:
    """Returns the certificates in ``SSL_CERT_FILE``, unless it is a bundle of many.
    This process trusts the file in either case."""
    try:
        text = read_text(Path(_variable("SSL_CERT_FILE")), errors="replace")
    except OSError, InvalidFile:
        return ""
    certificates = "\n".join(CERTIFICATE.findall(text))
    return certificates if len(certificates) <= CA_BYTES_MAX else ""


def _region(store: StoreOptions) -> str:
    region = store.s3_region or _variable("AWS_REGION", "AWS_DEFAULT_REGION") or DEFAULT_REGION
    if not re.fullmatch("[a-z0-9-]{1,64}", region):
        raise CommandError(f"write the S3 region like {DEFAULT_REGION}", Exit.USAGE)
    return region


def _credentials(store: StoreOptions) -> CredentialSource:
    """As with AWS's own tools, keys in the environment precede a file that it names."""
    if store.s3_role:
        if store.s3_credentials:
            raise CommandError("give either --s3-credentials or --s3-role", Exit.USAGE)
        return CredentialSource(role_region=_region(store))
    access_key = _variable("AWS_ACCESS_KEY_ID")
    secret_key = _variable("AWS_SECRET_ACCESS_KEY")
    token = _variable("AWS_SESSION_TOKEN")
    if access_key and secret_key and not store.s3_credentials:
        if re.search("[^!-~]", access_key + token):
            problem = "AWS_ACCESS_KEY_ID or AWS_SESSION_TOKEN has invalid characters"
            raise CommandError(problem, Exit.USAGE)
        return CredentialSource(access_key, secret_key, token)
    file = store.s3_credentials or _variable("AWS_SHARED_CREDENTIALS_FILE")
    if not file:
        raise CommandError(
            "the bucket needs credentials: name a file with --s3-credentials, "
            "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or use --s3-role",
            Exit.USAGE,
        )
    return CredentialSource(
        file=Path(file).absolute(), profile=_variable("AWS_PROFILE") or "default"
    )


def _variable(*names: str) -> str:
    """Returns the first of these environment variables that is set, or an empty string."""
    return next(filter(None, (os.environ.get(name, "").strip() for name in names)), "")
