"""Decides from ``git ls-remote`` which refs an import copies, before anything is downloaded."""

from collections import Counter
from collections.abc import Collection
from dataclasses import dataclass, field

from node.cli.client.errors import CommandError
from node.common.text.wording import counted
from node.protocol.model.candidate_refs import CANDIDATE_PREFIX, CandidateName
from node.protocol.model.names import (
    INCOMPLETE_PREFIXES,
    STANDARD_NAMESPACES,
    TEMPORARY_PREFIXES,
    NameRefused,
    check_writable_ref,
)
from node.protocol.model.object_format import ObjectFormat
from node.protocol.model.outpost_refs import recovered_ref
from node.protocol.model.proposal_refs import PULL_REF_PREFIX
from node.protocol.model.reserved_refs import NAMES_RESERVED, is_reserved
from node.storage.git.refs import COMPONENT_BYTES_MAX, storable

INTERNAL = frozenset({"pull-requests", "keep-around", "pipelines", "environments", "tmp"})
"""Ref namespaces used by other Git hosts for internal state.
Imports skip them, although ordinary pushes may write to them."""
INVALID_SHOWN = 10


@dataclass(slots=True)
class Selection:
    refs: dict[str, str] = field(default_factory=dict)
    exclusions: list[str] = field(default_factory=list)
    """Refspecs that exclude refs with invalid names from a fetch."""
    left_out: list[str] = field(default_factory=list)
    withheld: set[str] = field(default_factory=set)

    @property
    def object_format(self) -> ObjectFormat | None:
        """The source's object format, or ``None`` if no ref is selected."""
        return next(map(ObjectFormat.of, self.refs.values()), None)

    def accepts(self, ref: str) -> bool:
        """Whether to import this ref. The ref may have been created after the source was listed."""
        return ref not in self.withheld and not _refusal(ref)

    def withhold(self, refs: Collection[str]) -> None:
        """Notes refs that the source has but does not list, so that they are reported, and never
        pruned."""
        self.withheld.update(refs)
        reason = "the source withholds it, because it would hide a protected branch"
        self.left_out += (f"{_readable(ref)}: {reason}" for ref in sorted(refs))

    @property
    def patterns(self) -> list[str]:
        """The ref patterns that a bare clone must fetch in addition to branches and tags."""
        return sorted({_pattern(ref) for ref in self.refs} - {"refs/heads/*", "refs/tags/*"})


def select(listing: str, *, skip_invalid: bool, with_pulls: bool = False) -> Selection:
    """Selects the refs to import. Raises ``CommandError`` if the source cannot be imported.
    ``with_pulls`` says that the commits of pull requests are imported in another way."""
    selection = Selection()
    skipped = Counter[tuple[str, str]]()
    invalid = []
    for value, _, ref in (line.partition("\t") for line in listing.split("\n")):
        if not ref.startswith("refs/") or ref.endswith("^{}"):
            continue
        if with_pulls and ref.startswith(PULL_REF_PREFIX):
            continue
        if ref.startswith(INCOMPLETE_PREFIXES):
            raise CommandError(
                "the source is itself half imported or half restored; "
                "finish its import or restore first"
            )
        reason = _refusal(ref)
        if value.startswith("ref: "):
            if not reason:
                selection.left_out.append(
                    f"{ref}: now an ordinary ref that no longer follows "
                    f"{value.removeprefix('ref: ')}"
                )
        elif not reason:
            selection.refs[ref] = value
        elif CandidateName.parse(ref):
            skipped[f"{CANDIDATE_PREFIX}*", reason] += 1
        elif ref.startswith(STANDARD_NAMESPACES):
            selection.exclusions.append(f"^{ref}")
            invalid.append(f"{_readable(ref)}: {reason}")
        else:
            skipped[_readable(_pattern(ref)), reason] += 1
    if invalid and not skip_invalid:
        problem = (
            f"{counted(len(invalid), 'ref name')} cannot be stored; rename in the source, "
            "or add --skip-invalid-refs"
        )
        raise CommandError("\n  ".join([problem, *invalid[:INVALID_SHOWN]]))
    selection.left_out += invalid
    selection.left_out += (
        f"{pattern} ({counted(count, 'ref')}): {reason}"
        for (pattern, reason), count in skipped.items()
    )
    return selection


def _refusal(ref: str) -> str:
    if ref.split("/")[1] in INTERNAL or ref.startswith(TEMPORARY_PREFIXES):
        return "internal to the source"
    if is_reserved(ref):
        return NAMES_RESERVED
    try:
        name = check_writable_ref(recovered_ref(ref))
    except NameRefused as error:
        return str(error)
    return (
        ""
        if storable(name)
        else f"each part of a ref name is limited to {COMPONENT_BYTES_MAX} bytes"
    )


def _pattern(ref: str) -> str:
    return f"refs/{ref.split('/')[1]}/*" if ref.count("/") > 1 else ref


def _readable(ref: str) -> str:
    return ref.encode(errors="surrogateescape").decode(errors="backslashreplace")
