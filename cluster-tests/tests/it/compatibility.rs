//! The public interface of this build, compared with that of the last release.
