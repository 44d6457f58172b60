//! Types for alerts.
