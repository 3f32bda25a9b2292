//! Small requests that would expand to a lot of memory, log or work.
