"""Says where a bucket's credentials come from. Importing this module does not load botocore."""

from dataclasses import dataclass, field
from pathlib import Path


@dataclass(frozen=True, slots=True)
class CredentialSource:
    """The keys themselves, a file that has them, or the role of this machine or pod."""

    access_key: str = ""
    secret_key: str = field(default="", repr=False)
    session_token: str = field(default="", repr=False)
    file: Path | None = None
    profile: str = "default"
    role_region: str = ""
    """If it is set, the role is used. A pod gets its credentials in this region."""
