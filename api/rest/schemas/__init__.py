"""Pydantic models of REST responses, with descriptions of their fields and one example each.

They are used by the route handlers, by the OpenAPI document, and by the tests that compare the two.
"""
