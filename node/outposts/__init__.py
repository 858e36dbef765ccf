"""Outposts: repositories that take a region's pushes, and the job that reconciles them with home."""
