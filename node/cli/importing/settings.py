"""Reads and changes the settings of an imported repository.
Functions raise ``CommandError`` and ``NodeSilent``."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager, nullcontext

from node.cli.client.exemptions import exempted
from node.cli.client.records import change, record
from node.cli.client.repositories import path_of, repository_name
from node.cli.client.rest import get
from node.cli.importing.baseline import Baseline
from node.records.access.protection.exemptions import ARCHIVED
from node.records.access.records import ABOUT_MAX
from node.records.access.visibility import Visibility

_NOUNS = {
    "about": "description",
    "archived": "archived flag",
    "head": "default branch",
    "forbidden_methods": "choice of merge methods",
    "delete_merged_branches": "deletion of merged branches",
}


class Copied:
    """Collects the source's settings that an import writes. It omits those that were changed here,
    unless it ``overwrites`` them."""

    def __init__(self, baseline: Baseline, *, overwrites: bool) -> None:
        self.values: dict[str, object] = {}
        self.warnings: list[str] = []
        self._baseline = baseline
        self._overwrites = overwrites
        self._remembered: dict[str, object] = {}

    def add(self, name: str, value: object, *, initial: object) -> None:
        """``None`` leaves the setting unchanged."""
        present = self._baseline.record.get(name, initial)
        if value is not None and (value == present or self.follows(name, present, initial)):
            self.values[name] = value
            if value != initial or self._baseline.knows(name):
                self.remember(name, value)

    def add_about(self, about: str | None) -> None:
        if about and len(about) > ABOUT_MAX:
            about = f"{about[: ABOUT_MAX - 1]}…"
            self.warnings.append(f"the description is cut to {ABOUT_MAX} characters")
        self.add("about", about, initial="")

    def follows(self, name: str, present: object, initial: object) -> bool:
        """Whether the source's value may replace the present one. Adds a warning if not."""
        if self._overwrites or self._baseline.follows(name, present, initial):
            return True
        self.warnings.append(f"the {_NOUNS[name]} was changed here, and differs from the source's")
        return False

    def remember(self, name: str, value: object) -> None:
        self._remembered[name] = value

    def patch(self) -> dict[str, object]:
        return self.values | self._baseline.patch(self._remembered)


def set_settings(url: str, name: str, settings: Mapping[str, object]) -> None:
    """``None`` leaves a setting unchanged."""
    wanted = {key: value for key, value in settings.items() if value is not None}
    if wanted:
        failed = f"the settings of {name} were not changed"
        change(
            url,
            {repository_name(name).key: wanted},
            failed,
            check_with=f"gitquorum repo access {name}",
        )


def visibility_of(url: str, name: str) -> Visibility:
    repository = repository_name(name)
    answer = get(url, f"{path_of(repository)}/access")
    answer.require("the repository exists already, and its settings cannot be read")
    settings = record(url, repository.key, entries=False)
    if settings.get("public"):
        return "public"
    return "internal" if settings.get("internal") else "private"


@contextmanager
def despite_archived(url: str, name: str) -> Iterator[None]:
    """Lets this thread write to the repository even if it is archived."""
    key = repository_name(name).key
    with exempted(url, key, [ARCHIVED]) if record(url, key).get("archived") else nullcontext():
        yield
