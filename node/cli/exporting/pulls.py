"""Saves each pull request of a mirror as ``pulls/NUMBER.json``.

The file has the request as GitHub's API shows it, and three more fields: ``reviews``,
``conversation`` and ``line_comments``. It is replaced as a whole, so a deleted comment goes with
the next run. A request that the cluster no longer shows is kept, because it may be the last copy.
If the cluster gives its number to another request, as after a rollback, the file gets another name.
"""

import json
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path
from typing import Any, NamedTuple, cast

from node.cli.client.progress import Progress, Reporter
from node.cli.client.repositories import next_page, path_of
from node.cli.client.rest import get
from node.cli.client.sending.uploads import SILENCE_S
from node.cli.exporting.releases import PAGE, write_text
from node.protocol.model.names import RepositoryName

PULLS = "pulls"
SETTLED_S = 3600
"""``updated_at`` has whole seconds, and is from another clock. So a file counts as current only if
it was checked this long after that time."""

Json = dict[str, Any]


class SavedPulls(NamedTuple):
    total: int
    kept: list[Path]
    """The requests on disk that the cluster no longer shows."""


def save_pulls(
    url: str, repository: RepositoryName, mirror: Path, reporter: Reporter, *, local: bool = False
) -> SavedPulls:
    """Raises ``CommandError``, ``NodeSilent`` and ``OSError``."""
    source = _Source(url, repository, local=local)
    folder = mirror / PULLS
    progress = Progress(reporter)
    saved: set[Path] = set()
    # The newest come first, so a new request can only make a page repeat an entry.
    for listed in source.items("pulls", "&state=all", may_be_absent=True):
        path = folder / f"{listed['number']:d}.json"
        _keep_if_other(path, listed)
        if not _is_current(path, listed):
            folder.mkdir(exist_ok=True)
            write_text(path, json.dumps(source.whole(listed), indent=2, ensure_ascii=False) + "\n")
            path.touch()
        saved.add(path)
        progress.report(f"{repository}: {len(saved):,} pull requests")
    return SavedPulls(len(saved), sorted(set(folder.glob("*.json")) - saved))


class _Source:
    def __init__(self, url: str, repository: RepositoryName, *, local: bool) -> None:
        self._url = url
        self._repository = repository
        self._local = local
        self._root = f"/api/v3{path_of(repository)}"
        self._failed = f"the pull requests of {repository} cannot be read"

    def whole(self, listed: Json) -> Json:
        """An open request is not read again, because the node would compute its merge."""
        path = f"pulls/{listed['number']:d}"
        pull = listed
        if listed["state"] != "open":
            answer = get(self._url, f"{self._root}/{path}", SILENCE_S, local=self._local)
            pull = cast("Json", answer.require(self._failed))
        for side in ("head", "base"):
            pull[side].pop("repo", None)
        return pull | {
            "reviews": list(self.items(f"{path}/reviews")),
            "conversation": list(self.items(f"issues/{listed['number']:d}/comments")),
            "line_comments": list(self.items(f"{path}/comments")),
        }

    def items(self, path: str, more: str = "", *, may_be_absent: bool = False) -> Iterator[Json]:
        """``may_be_absent`` allows for a release without the route, which has no requests."""
        query = f"per_page={PAGE}{more}"
        while query:
            answer = get(self._url, f"{self._root}/{path}?{query}", SILENCE_S, local=self._local)
            if may_be_absent and answer.status == 404 and self._exists():
                return
            yield from cast("list[Json]", answer.require(self._failed))
            query = (next_page(answer.link) or "").partition("?")[2]

    def _exists(self) -> bool:
        return get(self._url, path_of(self._repository), local=self._local).ok


def _keep_if_other(path: Path, listed: Json) -> None:
    """Renames the file if it has another request with the same number."""
    try:
        created_at = datetime.fromisoformat(json.loads(path.read_bytes())["created_at"])
    except FileNotFoundError, ValueError, KeyError, TypeError:
        return
    if created_at != datetime.fromisoformat(listed["created_at"]):
        path.replace(path.with_stem(f"{path.stem}-{created_at:%Y%m%dT%H%M%SZ}"))


def _is_current(path: Path, listed: Json) -> bool:
    """An open request follows its branch, without a change of ``updated_at``."""
    try:
        saved = json.loads(path.read_bytes())
        age_s = path.stat().st_mtime - datetime.fromisoformat(listed["updated_at"]).timestamp()
        is_same = all(saved[field] == listed[field] for field in ("id", "state", "updated_at"))
    except FileNotFoundError, ValueError, KeyError, TypeError:
        return False
    return is_same and listed["state"] != "open" and age_s > SETTLED_S
