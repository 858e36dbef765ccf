"""Gives a trash to a cluster whose operator has never turned it off.

Up to 0.9.0, ``trash_days`` was 0 by default, and a cluster recorded that 0 when it built its lists.
Later releases turn the trash off by removing the record, so they never write a 0.
"""

from collections.abc import Mapping
from math import inf

import structlog

from node.cluster.peers.catalog import Catalog
from node.common.jobs import Periodic
from node.config import Config
from node.records.access.records import SYSTEM
from node.records.catalog.repositories import TRASH_DAYS, Lists, trash_record
from node.service.records.writer import RecordWriter

PAUSE_S = 2.0

log = structlog.get_logger()


def trash_conversion(config: Config, catalog: Catalog, writer: RecordWriter) -> Periodic:
    """Only a founder's settings tell what the cluster began with. If they mention ``trash_days``,
    the 0 is the operator's choice."""

    def edit(lists: Lists) -> Mapping[str, bytes | None]:
        is_default = lists.cluster.get(TRASH_DAYS) == b"0" and config.me in lists.founders.nodes
        return {TRASH_DAYS: trash_record(config.trash_days)} if is_default else {}

    async def convert() -> float | None:
        if not edit(catalog.lists):
            return inf
        await writer.update(SYSTEM, edit)
        return None

    return Periodic(
        "trash_conversion",
        convert,
        every_s=inf if "trash_days" in config.model_fields_set else PAUSE_S,
        only_if=lambda: catalog.complete,
        on_error=lambda error: log.debug("the trash is turned on later", error=str(error)),
    )
