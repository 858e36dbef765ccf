"""The Git part of GitHub's REST API, and the native route that commits files."""
