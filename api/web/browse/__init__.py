"""The pages and downloads that show the files, commits and releases of a repository."""
