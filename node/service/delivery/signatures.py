"""Signs events per Standard Webhooks 1.0, scheme ``v1``.
A hook's secret is derived from ``hook_key``, and never stored."""

import hmac
from base64 import b64encode
from collections.abc import Sequence


def secret_of(key: bytes, hook: str) -> str:
    """Returns the secret for the receiver.
    ``hook`` is the hook's ID, so a later hook of the same name gets a new secret."""
    return f"whsec_{b64encode(_secret(key, hook)).decode()}"


def headers_of(
    keys: Sequence[bytes], hook: str, event: str, at_s: int, body: bytes
) -> dict[str, str]:
    """Returns the headers, with one signature for each key. ``event`` must be unique within the
    hook. A resent event keeps its ``webhook-id``, unless the first key has changed."""
    secrets = [_secret(key, hook) for key in keys]
    name = f"hook_{hmac.digest(secrets[0], f'id {event}'.encode(), 'sha256').hex()[:32]}"
    signed = f"{name}.{at_s}.".encode() + body
    signatures = " ".join(
        f"v1,{b64encode(hmac.digest(secret, signed, 'sha256')).decode()}" for secret in secrets
    )
    return {"webhook-id": name, "webhook-timestamp": str(at_s), "webhook-signature": signatures}


def _secret(key: bytes, hook: str) -> bytes:
    return hmac.digest(key, f"secret {hook}".encode(), "sha256")
