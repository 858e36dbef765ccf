"""Turns a plain function into a command, by supplying the parameters that do not come straight from
the command line.

A parameter annotated with ``From(function)`` gets the result of that function, whose own parameters
become arguments and options of the command. ``Home`` and ``Output`` need no annotation. A parameter
that may be ``None`` is optional.
"""

from collections.abc import Callable, Iterator
from inspect import Parameter, Signature, signature
from typing import Annotated, Any, get_args, get_origin

from node.cli.client.connection import token_warning
from node.cli.client.progress import reporting_requests_to
from node.cli.command.options import Apply, At, From, Json, Yes, home_of
from node.cli.command.output import Output
from node.cli.deploy.local.home import Home

Function = Callable[..., object]
_LAST = (Apply, Yes, At, Json)
"""The shared options, in the order in which they appear at the end of a command's help."""


def callback_for(function: Function, before: Callable[[], None]) -> Callable[..., None]:
    """Returns a wrapper that calls ``before`` and ``function``.
    Its signature has only the parameters that typer parses."""

    def callback(**given: Any) -> None:
        before()
        output = Output()
        with reporting_requests_to(output), token_warning.shown_afterwards(output):
            _call(function, given, {})

    unique = {each.name: each for each in _parsed(function)}.values()
    parameters = sorted(unique, key=_position_in_help)
    callback.__signature__ = Signature(parameters)  # type: ignore[attr-defined]
    callback.__annotations__ = {each.name: each.annotation for each in parameters}
    return callback


def _position_in_help(parameter: Parameter) -> int:
    return _LAST.index(parameter.annotation) if parameter.annotation in _LAST else -1


def _parsed(function: Function) -> Iterator[Parameter]:
    for parameter in signature(function).parameters.values():
        source = _source(parameter)
        if source:
            yield from _parsed(source)
        else:
            declared_type = getattr(parameter.annotation, "__origin__", None)
            is_optional = type(None) in get_args(declared_type)
            default = None if is_optional else parameter.default
            yield parameter.replace(kind=Parameter.KEYWORD_ONLY, default=default)


def _call(function: Function, given: dict[str, Any], results: dict[Function, object]) -> object:
    """Calls the function and caches its result, so that all parameters of one command resolve to
    the same node."""
    if function not in results:
        values = {}
        for name, parameter in signature(function).parameters.items():
            source = _source(parameter)
            values[name] = _call(source, given, results) if source else given[name]
        results[function] = function(**values)
    return results[function]


def _source(parameter: Parameter) -> Function | None:
    annotation = parameter.annotation
    if annotation is Home:
        return home_of
    if annotation is Output:
        return _output
    if get_origin(annotation) is Annotated:
        for each in annotation.__metadata__:
            if isinstance(each, From):
                return each.function
    return None


def _output(as_json: Json = False) -> Output:
    return Output(as_json)
