"""Fetches the temporary credentials of this pod's, container's or machine's role.

Only this module contacts a metadata service, and only if an operator has asked for the role.
botocore's default chain is not used, because it would prefer any keys that it finds in the
environment or in ``~/.aws``.
"""

import os
import threading
from typing import Any

from botocore import credentials  # type: ignore[import-untyped]
from botocore.config import Config  # type: ignore[import-untyped]
from botocore.exceptions import BotoCoreError, ClientError  # type: ignore[import-untyped]
from botocore.httpsession import URLLib3Session  # type: ignore[import-untyped]
from botocore.session import Session  # type: ignore[import-untyped]
from botocore.utils import (  # type: ignore[import-untyped]
    ContainerMetadataFetcher,
    InstanceMetadataFetcher,
)

from node.common.net.tls import machine_bundle
from node.common.ports.errors import BucketFailed, BucketUnavailable
from node.common.text.printable import printable

TIMEOUT_S = 2
ATTEMPTS = 2

_WITHOUT_FILES = {
    "profile": (None, None, None, None),
    "config_file": (None, None, os.devnull, None),
    "credentials_file": (None, None, os.devnull, None),
}


class Role:
    def __init__(self, region: str) -> None:
        self._region = region
        self._lock = threading.Lock()
        self._renewing: credentials.Credentials | None = None

    def keys(self) -> credentials.ReadOnlyCredentials:
        """Blocks while botocore fetches or renews them. Raises ``BucketFailed``."""
        with self._lock:
            try:
                found = self._renewing or self._find()
                keys = found.get_frozen_credentials()
            except (
                BotoCoreError,
                ClientError,
                OSError,
                KeyError,
                ValueError,
                RuntimeError,
            ) as error:
                kind = BucketUnavailable if self._renewing else BucketFailed
                cause = printable(str(error)[:300])
                raise kind(f"cannot get the role's credentials: {cause}") from error
            self._renewing = found
            return keys

    def _find(self) -> credentials.Credentials:
        settings = {
            name: os.environ.get(f"AWS_{name.upper()}", "").lower()
            for name in ("ec2_metadata_service_endpoint", "ec2_metadata_service_endpoint_mode")
        }
        machine = InstanceMetadataFetcher(TIMEOUT_S, ATTEMPTS, config=settings)
        session = URLLib3Session(verify=_ca_file(is_private=True) or True, timeout=TIMEOUT_S)
        providers = [
            credentials.AssumeRoleWithWebIdentityProvider(dict, self._client, None),
            credentials.ContainerProvider(fetcher=ContainerMetadataFetcher(session)),
            credentials.InstanceMetadataProvider(machine),
        ]
        found = credentials.CredentialResolver(providers).load_credentials()
        if found is None:
            raise BucketFailed(
                "this machine or pod has no role: give it one, or use --s3-credentials"
            )
        return found

    def _client(self, service: str, config: Config) -> Any:
        """Returns a client for the token service. It signs nothing, so it needs no credentials."""
        own = Config(
            defaults_mode="legacy",  # "auto" would ask the metadata service for the region
            connect_timeout=TIMEOUT_S,
            read_timeout=4 * TIMEOUT_S,
            retries={"total_max_attempts": ATTEMPTS},
            # AWS_ENDPOINT_URL names the S3 server, which must not receive the pod's token.
            ignore_configured_endpoint_urls=True,
        )
        endpoint = os.environ.get("AWS_ENDPOINT_URL_STS") or None
        return Session(_WITHOUT_FILES).create_client(
            service,
            self._region,
            endpoint_url=endpoint,
            verify=_ca_file(is_private=endpoint is not None),
            config=config.merge(own),
        )


def _ca_file(*, is_private: bool) -> str | None:
    """Returns the CAs to trust instead of botocore's own bundle. botocore takes only one file, so
    ``SSL_CERT_FILE``, which may lack the public CAs, is not used for Amazon's own service."""
    names = ["AWS_CA_BUNDLE", "REQUESTS_CA_BUNDLE"]
    if is_private:
        names.append("SSL_CERT_FILE")
    return next(filter(None, map(os.environ.get, names)), None) or machine_bundle()
