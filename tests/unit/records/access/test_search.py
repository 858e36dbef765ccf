"""Finding repositories by name, description and topic."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from node.records.access.reach import EVERYTHING, Reach
from node.records.access.records import Group, RepositoryRecord, User, encode, tag_of
from node.records.access.rules import Right, Who, right_to_record
from node.records.access.search import FIELDS, RepositoryFilter
from node.records.access.state import AccessState

DESCRIBED = FIELDS - {"name"}
OWNERS = {"ada": User(), "bob": User(), "acme": Group(members={"ada": "read"})}
RECORD = RepositoryRecord(
    about="Deployment of the Straße-API (v2), 支付系统", topics=("machine-learning", "go")
)


def state_of(records) -> AccessState:
    return AccessState().updated(
        {tag_of(name): encode(record) for name, record in (OWNERS | records).items()}
    )


def candidates(
    search: RepositoryFilter, access: AccessState, reach: Reach, prefix: str = "", after: str = ""
) -> list[str]:
    return [name for name, _ in search.narrowed(access, reach).parts(prefix, after)]


@pytest.mark.parametrize(
    "query", ["", "me/sh", "deploy API", "STRASSE-api", "支付", "learning shop", "v2 topic:go"]
)
def test_a_query_matches_parts_of_the_name_and_words_of_the_description_and_topics(
    query: str,
) -> None:
    assert RepositoryFilter.parse(query).matches("acme/shop", RECORD)


@pytest.mark.parametrize(
    "query", ["ployment", "dep", "deploys", "api other", "topic:machine", "topic:", "++"]
)
def test_a_query_does_not_match_other_parts_of_words_or_of_topics(query: str) -> None:
    assert not RepositoryFilter.parse(query).matches("acme/shop", RECORD)


_WORD = st.sampled_from(["go", "deploy", "deployment", "ü", "x1"])
_WORDS = st.lists(_WORD, max_size=3).map(" ".join)
_RECORDS = st.dictionaries(
    st.sampled_from(
        [f"{owner}/{name}" for owner in ("acme", "acme-x", "ada", "bob") for name in "ab"]
    ),
    st.builds(
        lambda about, topics, grants, flags: RepositoryRecord(
            about=about, topics=topics, grants=grants, **flags
        ),
        _WORDS,
        st.sampled_from([(), ("go",)]),
        st.sampled_from([{}, {}, {"acme": "read"}]),
        st.sampled_from([{}, {}, {"public": True}, {"internal": True}]),
    ),
)


@settings(max_examples=150)
@given(
    _RECORDS,
    _WORDS,
    st.sampled_from(["", "ada", "bob", "bob/a"]),
    st.sampled_from(["", "acme/"]),
    st.sampled_from(["", "acme/a"]),
)
def test_the_index_finds_every_readable_match_and_ignores_hidden_repositories(
    records, query, holder, prefix, after
) -> None:
    search = RepositoryFilter.parse(query or "topic:go", DESCRIBED)
    access = state_of(records)
    who = Who("", Right.READ, holder)
    readable = {
        name: each
        for name, each in records.items()
        if right_to_record(access, who, name) >= Right.FETCH
    }
    matches = {
        name
        for name, each in records.items()
        if name.startswith(prefix) and name > after and search.matches(name, each)
    }
    found = candidates(search, access, Reach.of(access, holder), prefix, after)
    assert found == sorted(set(found))
    assert matches & readable.keys() <= set(found)
    assert matches <= set(candidates(search, access, EVERYTHING, prefix, after))
    without_hidden = state_of(readable)
    assert found == candidates(
        search, without_hidden, Reach.of(without_hidden, holder), prefix, after
    )


def test_the_rarest_word_bounds_the_work(monkeypatch: pytest.MonkeyPatch) -> None:
    common = {
        f"acme/r{number:03}": RepositoryRecord(about="common", public=number % 2 == 0)
        for number in range(500)
    }
    access = state_of(common | {"acme/r250": RepositoryRecord(about="common rare")})
    read = []
    reach = Reach.of(access, "ada")
    terms = access.index.terms

    def recorded_terms(*given):
        page = terms(*given)
        read.extend(page)
        return page

    monkeypatch.setattr(access.index, "terms", recorded_terms)
    assert candidates(RepositoryFilter.parse("common rare", DESCRIBED), access, reach) == [
        "acme/r250"
    ]
    assert 0 < len(read) < 50
