"""The fingerprints of SSH keys."""

from base64 import b64decode, b64encode
from hashlib import sha256


def fingerprint_of(blob: bytes) -> str:
    """Returns the fingerprint as ``ssh-keygen -l`` prints it."""
    return "SHA256:" + b64encode(sha256(blob).digest()).decode().rstrip("=")


def fingerprint_of_line(line: str) -> str:
    """Returns the fingerprint of the key in a ``.pub`` line, or an empty string if the line
    contains no key."""
    try:
        return fingerprint_of(b64decode(line.split()[1], validate=True))
    except ValueError, IndexError:
        return ""
