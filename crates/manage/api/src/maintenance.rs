//! Types for cluster maintenance.
