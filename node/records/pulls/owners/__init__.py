"""Code owners: reads ``CODEOWNERS``, finds the owners of paths, and judges their approvals."""
