"""Checks that run for minutes or hours. Their tests are shortened runs."""
