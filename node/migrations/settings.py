"""Drops the settings that no longer exist. A stored ``node.toml`` or an invitation may have them,
and a node refuses unknown settings."""

from collections.abc import Mapping

RETIRED = frozenset({"plain_packs"})


def without_retired(settings: Mapping[str, object]) -> dict[str, object]:
    return {name: value for name, value in settings.items() if name not in RETIRED}
