"""The version that the cluster stores with each imported pull request. It lets a later run tell
what is left to do, without any file on this machine."""

from dataclasses import astuple, dataclass, replace
from hashlib import sha256

import msgspec
from msgspec import structs

from node.cli.importing.people.directory import Directory
from node.cli.importing.pulls.model import Listed, SourcePull

UNMAPPED_LENGTH_MAX = 60
_MANY = "*"


@dataclass(frozen=True, slots=True)
class Version:
    stamp: str = ""
    """A digest of the listing's stamp, if that can be relied on."""
    content: str = ""
    """A digest of all that was read. It is empty while a part is missing here."""
    attachments: int = 0
    review_requests: int = 0
    unmapped: str = ""
    """The source's IDs of the people who had no account here. If those are too many, it is a
    digest of all who had one."""

    @classmethod
    def of(cls, entry: Listed, pull: SourcePull, directory: Directory, earlier: Version) -> Version:
        ids = sorted({each.id for each in pull.people if each.id is not None})
        mapped = [each for each in ids if directory.account_of(each)]
        unmapped = ",".join(f"{each:x}" for each in ids if each not in mapped)
        return cls(
            stamp=_digest(entry.stamp) if entry.stamp else "",
            content=_digest((structs.replace(pull, attachments=0, review_requests=0), mapped)),
            attachments=earlier.attachments if pull.attachments is None else pull.attachments,
            review_requests=pull.review_requests,
            unmapped=unmapped if len(unmapped) <= UNMAPPED_LENGTH_MAX else _everybody(directory),
        )

    @classmethod
    def parse(cls, text: str) -> Version:
        """A text in another form is an incomplete version."""
        match text.split("."):
            case [stamp, content, files, asked, unmapped] if (
                files.isdecimal() and asked.isdecimal()
            ):
                return cls(stamp, content, int(files), int(asked), unmapped)
            case _:
                return cls()

    def __str__(self) -> str:
        return ".".join(map(str, astuple(self)))

    @property
    def is_complete(self) -> bool:
        return bool(self.content)

    def incomplete(self) -> Version:
        """The stamp's place takes the content's digest, so that a later change still arrives."""
        return replace(self, stamp=self.content, content="")

    def is_of(self, entry: Listed) -> bool:
        return self.is_complete and bool(entry.stamp) and self.stamp == _digest(entry.stamp)

    def has_content_of(self, other: Version) -> bool:
        return replace(self, stamp=other.stamp) == other

    def lacks_accounts(self, directory: Directory) -> bool:
        """Whether one of its people may have got an account since."""
        if self.unmapped.startswith(_MANY):
            return bool(directory.accounts) and self.unmapped != _everybody(directory)
        ids = (int(each, 16) for each in self.unmapped.split(",") if each)
        return any(map(directory.account_of, ids))


def _everybody(directory: Directory) -> str:
    return _MANY + _digest(sorted(directory.accounts))


def _digest(value: object) -> str:
    return sha256(msgspec.json.encode(value)).hexdigest()[:12]
