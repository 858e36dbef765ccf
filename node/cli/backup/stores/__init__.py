"""The two places that hold a backup's bytes, a directory and a bucket, and their encryption.
Nothing here knows what the bytes mean."""
