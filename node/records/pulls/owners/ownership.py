"""What a worker reports about ``CODEOWNERS``. It depends only on commits, and not on accounts."""

from msgspec import Struct

PROBLEMS_MAX = 100
"""How many problems of one file are named."""


class Owned(Struct, frozen=True):
    """The changed paths that have the same owners, or that one unusable line may cover. Without
    owners and without a problem, the path is that of ``CODEOWNERS`` itself."""

    line: int
    """It is 0 if no single line is meant."""
    owners: tuple[str, ...]
    """As the file names them, in lower case."""
    paths: tuple[str, ...]
    """Only the first few."""
    path_count: int
    problem: str = ""
    file: str = ""
    """How messages name the file that has the line."""
    is_optional: bool = False
    """Whether the owners are only asked for a review."""


class Ownership(Struct, frozen=True):
    file: str = ""
    """The path of the first file that applies. It is empty if none does."""
    owned: tuple[Owned, ...] = ()
    is_too_large: bool = False
    """Whether the change has too many paths or owners to find them all."""


class Problem(Struct, frozen=True):
    line: int
    """It is 0 for the whole file."""
    text: str
    source: str = ""
    """The beginning of the line."""


class Outline(Struct, frozen=True):
    """What the file's page needs to name the lines that cannot be used."""

    file: str = ""
    problems: tuple[Problem, ...] = ()
    owners: dict[str, tuple[int, ...]] = {}
    """The lines that name each owner."""
    is_cut: bool = False
    ignored: tuple[str, ...] = ()
    """The other files that some host would read, and that have no effect."""

    @property
    def why_ignored(self) -> str:
        if self.file:
            return f"the file has no effect, because {self.file} comes first: keep only one"
        return "the file has no effect in this folder: move it to .gitea/"
