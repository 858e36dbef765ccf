"""Says where a bucket's credentials come from. Importing this module does not load botocore."""

from dataclasses import dataclass, field
from pathlib import Path


@dataclass(frozen=True, slots=True)
class CredentialSource:
    """Either the keys themselves, or a file that has them."""

    access_key: str = ""
    secret_key: str = field(default="", repr=False)
    session_token: str = field(default="", repr=False)
    file: Path | None = None
    profile: str = "default"
