"""The native REST API, and its OpenAPI document.

The folders hold the routes by subject, and ``router.py`` explains how one is declared. The modules
beside it parse requests and build answers for all routes.
"""
