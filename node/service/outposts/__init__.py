"""Outposts (repositories that accept a region's pushes), and the job that reconciles each outpost
with its home repository."""
