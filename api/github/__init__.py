"""The part of GitHub's API that gitquorum offers, and the native route that commits files."""
