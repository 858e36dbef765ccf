"""The cache that is bounded by the total size of its entries."""

from node.common.lru_cache import LruCache


def test_the_least_recently_used_entries_are_evicted_but_never_the_newest():
    cache = LruCache(4)
    for key in "abc":
        cache.put(key, key.upper())
    assert cache.get("a") == "A"
    cache.put("d", "D", 2)
    assert [cache.get(key) for key in "abcd"] == ["A", None, "C", "D"]
    cache.put("e", "E", 9)
    assert [cache.get(key) for key in "acde"] == [None, None, None, "E"]


def test_a_copy_has_room_for_what_it_lacks_and_does_not_change_the_original():
    cache = LruCache(2)
    for key in "ab":
        cache.put(key, key.upper())
    copy = cache.without("b")
    copy.put("c", "C")
    assert [copy.get(key) for key in "abc"] == ["A", None, "C"]
    assert [cache.get(key) for key in "abc"] == ["A", "B", None]
