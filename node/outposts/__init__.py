"""Outposts (repositories that accept a region's pushes), and the job that reconciles each with its home repository."""
