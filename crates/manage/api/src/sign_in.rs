//! Types for directory sign-in and one-time codes.
