"""The types of the REST API's answers, shared by routes and commands.

Each is a ``TypedDict``, and so a plain ``dict`` at run time. A command needs no decoder, and passes
on a newer node's fields. A field that some answers or the previous release lack is ``NotRequired``,
and commands read it with ``get``.

``Annotated`` adds what the OpenAPI document says about a field: a description, a ``Default``, or a
type to show instead, such as ``datetime`` for a string. ``api/rest/openapi.py`` reads these.

This package imports nothing that would slow down a command.
"""
