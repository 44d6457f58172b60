//! Types for configuration backups and support bundles.
