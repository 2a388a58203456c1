"""Backups to a bucket or a directory. The cluster of `fixture` has the bucket, and `source` is backed up."""
