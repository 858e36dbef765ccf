"""Signatures as in Standard Webhooks 1.0, scheme ``v1``. A hook's secret follows from ``hook_key``, so it is stored nowhere."""

import hmac
from base64 import b64encode


def secret_of(key: bytes, hook: str) -> str:
    """What the receiver is given. ``hook`` is a hook's id, which no later hook of its name has."""
    return f"whsec_{b64encode(_secret(key, hook)).decode()}"


def headers_of(key: bytes, hook: str, event: str, at_s: int, body: bytes) -> dict[str, str]:
    """``event`` tells an event from all others of this hook: it has the same ``webhook-id`` each time that it is sent."""
    secret = _secret(key, hook)
    name = f"hook_{hmac.digest(secret, f'id {event}'.encode(), 'sha256').hex()[:32]}"
    signature = hmac.digest(secret, f"{name}.{at_s}.".encode() + body, "sha256")
    return {"webhook-id": name, "webhook-timestamp": str(at_s), "webhook-signature": f"v1,{b64encode(signature).decode()}"}


def fingerprint(key: bytes) -> str:
    """Tells keys apart, and nothing else of them. Empty: there is no key."""
    return hmac.digest(key, b"fingerprint", "sha256").hex()[:16] if key else ""


def _secret(key: bytes, hook: str) -> bytes:
    return hmac.digest(key, f"secret {hook}".encode(), "sha256")
