"""A client of S3's HTTP API, shared by the large files and the backups."""
