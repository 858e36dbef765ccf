"""Outposts: repositories that accept a region's pushes, and the job that reconciles them with home."""
