"""The shapes of REST answers, as pydantic models: each field with its meaning, each model with one example.

They have three uses: the code that answers, the OpenAPI document, and the tests that compare the two.
"""
