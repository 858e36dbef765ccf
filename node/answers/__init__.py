"""The JSON bodies of the REST API's answers: one ``TypedDict`` each, which the route builds and the commands read.

At run time an answer is a plain ``dict``. So a command needs no decoder, and passes on the fields of a newer node unchanged.
A field that some answers or earlier releases lack is ``NotRequired``, and commands read it with ``get``.

``Annotated`` adds what the OpenAPI document says about a field: a description, a ``Default``, or a type to show instead,
such as ``datetime`` for a string. ``api/rest/openapi.py`` reads these.

This package imports nothing that would slow down a command.
"""
