"""A paginated listing sorts the refs only once for each version of the repository."""

from dataclasses import replace

from api.rest.repositories import ref_pages
from node.protocol.model.ids import Oid, RefName, RepoId
from node.protocol.model.refs import EMPTY, Ref
from node.protocol.model.register import Register
from tests.support.values.git import VOTERS


def with_refs(register, *names):
    refs = register.refs.changed({RefName(name): Ref(Oid("1" * 40)) for name in names})
    return replace(
        register,
        refs=refs,
        position=replace(register.position, version=register.position.version + 1),
    )


async def test_refs_are_sorted_once_per_version_and_hidden_refs_are_omitted(monkeypatch):
    sort = ref_pages.visible
    sorts = []
    pages = ref_pages.RefPages()
    monkeypatch.setattr(ref_pages, "REFS_INLINE_MAX", 1)
    monkeypatch.setattr(ref_pages, "visible", lambda refs: sorts.append(1) or sort(refs))
    register = with_refs(
        Register(RepoId("a/b"), VOTERS, refs=EMPTY),
        "refs/tags/b",
        "refs/home/3/tags/b",
        "refs/heads/a",
    )
    assert await pages.names_after(register, "", 1) == ["refs/heads/a"]
    assert await pages.names_after(register, "refs/heads/a", 5) == ["refs/tags/b"]
    assert len(sorts) == 1
    assert await pages.names_after(with_refs(register, "refs/tags/c"), "refs/tags/b", 5) == [
        "refs/tags/c"
    ]
