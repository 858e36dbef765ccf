"""The numeric IDs that GitHub's API and webhooks give to things that have only names here."""

from hashlib import sha256


def number_of(name: str) -> int:
    """Derives a GitHub-style numeric ID that is small enough for JavaScript to represent exactly."""
    return int.from_bytes(sha256(name.lower().encode()).digest()[:6])
