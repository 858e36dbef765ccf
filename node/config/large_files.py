"""The settings of Git LFS and its bucket."""

from pathlib import Path

from pydantic import (
    Field,
)

from node.config.section import Section
from node.config.urls import OptionalUrl


class LargeFileSettings(Section, title="Large files"):
    lfs_file_bytes_max: int = Field(
        default=4 * 1024**3,
        ge=1,
        description="Maximum size of a Git LFS file (docs/use/large-files.md).",
    )
    lfs_repository_bytes_max: int = Field(
        default=0, ge=0, description="Maximum total size of a repository's LFS files. 0: no limit."
    )
    lfs_store: str | None = Field(
        default=None,
        pattern=r"^s3://[a-z0-9][a-z0-9.-]{1,61}[a-z0-9](/[A-Za-z0-9_-][A-Za-z0-9._-]*)*$",
        description=(
            "A bucket for new large files: s3://bucket/prefix. Unset: the nodes' disks. "
            "The same on all nodes."
        ),
    )
    lfs_endpoint: OptionalUrl = Field(
        default=None, description="URL of the bucket's S3 server. Unset: Amazon's, in lfs_region."
    )
    lfs_region: str = Field(
        default="us-east-1", pattern=r"^[a-z0-9-]{1,64}$", description="Region of the bucket."
    )
    lfs_access_key: str = Field(default="", description="Access key for the bucket.")
    lfs_secret_key: str = Field(default="", repr=False, description="Secret key for the bucket.")
    lfs_session_token: str = Field(
        default="",
        pattern=r"^[!-~]*$",
        repr=False,
        description="Session token, if these keys are temporary.",
    )
    lfs_credentials_file: Path | None = Field(
        default=None,
        description=(
            "A file with the bucket's credentials, instead of these three. Changes need no restart."
        ),
    )
    lfs_credentials_profile: str = Field(
        default="default", description="The profile to use in that file."
    )
