//! A group behind a real HAProxy, configured with the shipped sample.
