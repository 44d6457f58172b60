//! Types for the history of statistics.
