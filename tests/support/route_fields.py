"""Shares route validators between all FastAPI applications in a process.

FastAPI builds a validator for each parameter and each response of each route, which is most of the
cost of ``create_app``. A node pays that cost once, but the tests build more than a thousand
applications. A validator depends only on the route's declaration, and FastAPI does not change a
validator after building it.

Most applications in tests serve only git, pages or GitHub's API. So a route is also built only when
it is first used.
"""

import threading
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from typing import Any
from unittest.mock import patch


@contextmanager
def sharing_route_fields() -> Iterator[None]:
    # pytest's main process runs no tests, so it need not import FastAPI.
    from fastapi import routing
    from fastapi.dependencies import utils

    with (
        patch.object(utils, "analyze_param", _memoized(utils.analyze_param)),
        patch.object(routing, "create_model_field", _memoized(routing.create_model_field)),
        _building_on_first_use(routing.APIRoute),
    ):
        yield


def _building_on_first_use(route_class: type) -> AbstractContextManager[object]:
    build = route_class.__init__
    lock = threading.RLock()

    def defer(route: Any, path: str, endpoint: Callable[..., Any], **options: Any) -> None:
        # ``include_router`` reads only these attributes.
        route.path = path
        route.name = ""
        route.deferred = partial(build, route, path, endpoint, **options)

    def build_and_get(route: Any, name: str) -> Any:
        with lock:
            deferred = vars(route).pop("deferred", None)
            if deferred:
                deferred()
        return object.__getattribute__(route, name)

    return patch.multiple(route_class, create=True, __init__=defer, __getattr__=build_and_get)


def _memoized(build: Callable[..., Any]) -> Callable[..., Any]:
    built: dict[object, tuple[Any, object]] = {}

    def shared(**arguments: Any) -> Any:
        key = tuple((name, _key_of(value)) for name, value in arguments.items())
        if key not in built:
            # Keep the arguments alive, so that Python cannot reuse their ids.
            built[key] = build(**arguments), arguments
        return built[key][0]

    return shared


def _key_of(value: object) -> object:
    """Compares types and defaults by identity.
    Equality is too loose: ``0 == False``, and ``A | B == B | A``."""
    if isinstance(value, set):
        return frozenset(value)
    return value if type(value) is str else id(value)
