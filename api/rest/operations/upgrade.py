"""``/-/upgrade``: shows and raises the cluster level, for admins of the cluster."""

from typing import Annotated, Literal

import msgspec
from fastapi import Request, Response

from api.authorization import CLUSTER_ADMIN
from api.problems import problem
from api.rest.answers import answer
from api.rest.bodies import read_json
from api.rest.openapi import described, documented
from api.rest.router import ServiceRoutes, route
from node.cluster.membership.upgrade import MemberLevels, UpgradeRefused, UpgradeState
from node.common.answers.members import UpgradeMember, UpgradeStatus
from node.protocol.levels import HIGHEST

LEVEL_MAX = 1000


class FinalizeUpgrade(msgspec.Struct, forbid_unknown_fields=True):
    level: Annotated[int, msgspec.Meta(ge=1, le=LEVEL_MAX), described("A level is never lowered.")]


class UpgradeRoutes(ServiceRoutes):
    tag = "upgrade"
    has_etags = False

    @route("GET", "/-/upgrade", CLUSTER_ADMIN)
    @documented("upgradeStatus", {200: UpgradeStatus})
    async def status(self) -> Response:
        """Ask every member for its version and level."""
        return answer(_status(await self._service.upgrade.survey()))

    @route("POST", "/-/upgrade/finalize", CLUSTER_ADMIN)
    @documented(
        "finalizeUpgrade",
        {200: UpgradeStatus, 202: UpgradeStatus},
        ("upgrade-blocked", "storage-failed"),
        body=FinalizeUpgrade,
        example={"level": HIGHEST},
    )
    async def finalize(self, request: Request) -> Response:
        """Raise the cluster level. Older programs cannot run in the cluster afterwards. Safe to
        repeat. A 202 means that the nodes have begun the upgrade, and will finish it by
        themselves."""
        level = (await read_json(request, FinalizeUpgrade, self._config)).level
        try:
            state = await self._service.upgrade.finalize(level)
        except UpgradeRefused as refusal:
            raise problem("upgrade-blocked", f"Nothing was changed. {refusal}.") from refusal
        return answer(_status(state), 202 if state.in_progress else 200)


def _status(state: UpgradeState) -> UpgradeStatus:
    members = [_member(member) for member in state.members]
    return UpgradeStatus(
        state=_word(state),
        level=state.own.active,
        supported_level=state.own.supported,
        members=members,
    )


def _word(state: UpgradeState) -> Literal["blocked", "ready", "finalizing", "finalized"]:
    if state.in_progress:
        return "finalizing"
    if state.own.active == state.own.supported:
        return "finalized"
    return "blocked" if any(member.obstacle for member in state.members) else "ready"


def _member(member: MemberLevels) -> UpgradeMember:
    levels = member.levels
    return UpgradeMember(
        node_id=member.node,
        version=member.version or None,
        level=levels.active if levels else None,
        prepared_level=levels.prepared if levels else None,
        supported_level=levels.supported if levels else None,
        obstacle=member.obstacle,
    )
