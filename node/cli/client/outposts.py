"""Lists outposts."""

from collections.abc import Mapping
from contextlib import suppress

from node.cli.client.rest import NodeSilent, get, get_pages
from node.common.answers.nodes import Health
from node.common.answers.outposts import OutpostInfo, OutpostPage

LATER_PAGES = "limit=1000&cursor="


def survey(reports: Mapping[str, Health], count_max: int) -> list[OutpostInfo]:
    """Lists outposts for ``status``.
    Queries one node per region, because a partitioned region knows only its own outposts."""
    urls = {region: url for url, health in reports.items() if (region := health.get("region"))}
    found: dict[str, OutpostInfo] = {}
    for region, url in urls.items():
        with suppress(NodeSilent):
            answer = get(url, f"/-/outposts?limit={max(1, min(count_max, 1000))}")
            known = answer.body_as(OutpostPage)["outposts"] if answer.ok else ()
            found |= {
                each["id"]: each
                for each in known
                if each["region"] == region or each["id"] not in found
            }
    return [found[key] for key in sorted(found)]


def listed(url: str, path: str, failed: str) -> list[OutpostInfo]:
    pages = get_pages(url, path, failed, OutpostPage, LATER_PAGES)
    return [each for page in pages for each in page["outposts"]]
