"""GitHub's JSON, as the REST API and webhooks share it. These functions read nothing."""
