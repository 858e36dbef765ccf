"""Validators for the messages in the AsyncAPI document, used by unit and cluster tests."""

from functools import cache

from jsonschema_rs import Draft7Validator

from tools.asyncapi import document


@cache
def validator(word: str, part: str) -> Draft7Validator:
    """Returns a validator for a message's ``payload`` or ``headers``.
    References are resolved within the document."""
    page = document()
    reference = {"$ref": f"#/components/messages/{word}/{part}"}
    return Draft7Validator(
        {"components": page["components"], "allOf": [reference]}, validate_formats=True
    )
