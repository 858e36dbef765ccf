"""GitHub's routes for pull requests. They translate, and leave every decision to the service."""
