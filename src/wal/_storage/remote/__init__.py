"""A storage in a store: S3, etcd, PostgreSQL or a shared directory."""
