"""``Reach`` must cover every repository that a client may read.
Otherwise listings would be incomplete."""

from itertools import product

from node.records.access.reach import Reach
from node.records.access.records import Group, RepositoryRecord, User, encode, tag_of
from node.records.access.rules import Right, Who, right_to_record
from node.records.access.state import AccessState

OWNERS = ["ada", "ada-2", "ada0", "bob", "team"]
NAMES = sorted(f"{owner}/{name}" for owner in OWNERS for name in ("a", "a-b", "b", "c"))
RECORDS = {
    "ada": User(),
    "ada0": Group(grants={"team": "read"}),
    "ada-2": Group(creators={"bob": "admin"}),
    "bob": User(),
    "team": Group(members={"ada": "read"}),
    "ada/a": RepositoryRecord(public=True),
    "ada-2/c": RepositoryRecord(internal=True),
    "ada0/b": RepositoryRecord(grants={"bob": "read"}),
    "ada-2/a-b": RepositoryRecord(grants={"team": "write"}),
    "bob/b": RepositoryRecord(public=True, grants={"ada": "read", "team": "read"}),
    "team/c": RepositoryRecord(grants={"ada": "admin", "bob": "read"}),
}


def test_reach_covers_exactly_the_readable_names_in_order():
    access = AccessState().updated(
        {tag_of(name): encode(record) for name, record in RECORDS.items()}
    )
    prefixes = ["", *(f"{owner}/" for owner in OWNERS)]
    for holder, prefix, after in product(("", "ada", "bob", "bob/c"), prefixes, ["", *NAMES]):
        later = [name for name in NAMES if name > after and name.startswith(prefix)]
        parts = Reach.of(access, holder).parts(prefix, after)
        covered = [
            name
            for text, whole in parts
            for name in ([each for each in later if each.startswith(text)] if whole else [text])
        ]
        assert covered == [
            name for name in later if right_to_record(access, Who("", Right.READ, holder), name)
        ]
