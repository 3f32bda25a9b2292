//! Tests of the backup format.
