"""The settings of scrubs, moves, repacks, bundles and garbage collection."""

from pydantic import (
    Field,
)

from node.config.section import Positive, Section
from node.config.urls import OptionalUrl


class MaintenanceSettings(Section, title="Maintenance"):
    scrub_interval_s: Positive = Field(
        default=21_600.0,
        description="Interval between scrubs. Old history is checked in a slower rotation.",
    )
    scrub_bytes_per_s: float = Field(
        default=8 * 1024**2, ge=1024, description="Maximum rate at which a scrub reads packs."
    )
    move_bytes_per_s: float = Field(
        default=64 * 1024**2,
        ge=1024**2,
        description="Rate at which a node receives moved repositories. Halved during writes.",
    )
    move_disk_share_max: float = Field(
        default=0.85,
        gt=0,
        le=1,
        description="Disk usage above which a node accepts no repositories merely for balance.",
    )
    history_days: float = Field(
        default=30.0,
        gt=0,
        le=36_500,
        description="Age at which the journal compresses history. Nothing is deleted.",
    )
    search_index: bool = Field(
        default=True,
        description="Keeps an index for searching all repositories. Set it alike on all nodes.",
    )
    join_packs: int = Field(
        default=128,
        ge=0,
        le=2048,
        description="Number of packs that triggers a repack. 0: this node never repacks.",
    )
    join_bytes: int = Field(
        default=4 * 1024**2,
        ge=1,
        description="Total size of packs up to 64 KiB that triggers a repack.",
    )
    join_quiet_packs: int = Field(
        default=20, ge=1, description="An idle repository with more packs than this is repacked."
    )
    join_quiet_s: Positive = Field(
        default=120.0, description="Time without a change after which a repository is idle."
    )
    bitmap_objects: int = Field(
        default=50_000,
        ge=0,
        description=(
            "Object count at which a repository gets a reachability bitmap, which speeds up "
            "clones. A commit-graph, which speeds up history, needs a twentieth as many. "
            "0: no new ones."
        ),
    )
    bundle_bytes_min: int = Field(
        default=10 * 1024**2,
        ge=0,
        description="Size at which a repository offers a bundle for clones (docs/run/scaling.md).",
    )
    bundles_bytes_max: int = Field(
        default=8 * 1024**3, ge=0, description="Disk space for all bundles of this node. 0: none."
    )
    bundle_url: OptionalUrl = Field(
        default=None,
        description=(
            "URL of a cache or CDN that serves the bundles of public repositories. Unset: "
            "the URL of the clone."
        ),
    )
    trash_days: int = Field(
        default=7,
        ge=0,
        le=3650,
        description=(
            "Initial number of days that deleted repositories are kept. "
            "Change it with gitquorum repo trash --days."
        ),
    )
    sweep_days: float = Field(
        default=14.0,
        gt=0,
        le=36_500,
        description="Garbage collection keeps objects that were reachable within this many days.",
    )
    sweep_share: float = Field(
        default=0.25,
        ge=0,
        lt=1,
        description=(
            "Garbage collection starts automatically if it would free this fraction of a "
            "repository, and at least 1 MiB. 0: this node never starts it."
        ),
    )
    replaced_packs_keep_s: Positive = Field(
        default=600.0,
        description=(
            "How long replaced packs stay on disk, for nodes that are behind. "
            "Below 5 s a page may miss an object."
        ),
    )
