"""The settings that let drills and tests cause faults."""

from pydantic import (
    Field,
)

from node.common.fault_points import FaultPoint
from node.config.section import Section


class TestingSettings(Section, title="Testing"):
    drills: bool = Field(
        default=False,
        description=(
            "For staging only: lets the cluster's admins cut the node off from its peers, "
            "for up to a minute, with gitquorum drill."
        ),
    )
    drill_token: str | None = Field(
        default=None,
        min_length=16,
        repr=False,
        description=(
            "Like drills, but the caller must also send this secret (gitquorum drill --token)."
        ),
    )
    fault_points: tuple[FaultPoint, ...] = Field(
        default=(),
        description="For tests: where this process crashes. See node/common/fault_points.py.",
    )
