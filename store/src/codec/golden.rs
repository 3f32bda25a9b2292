//! Golden-file checks that keep record encodings stable.
//!
//! `testdata/<name>-v<version>.bin` holds the concatenated sample records of one version. With
//! `TRIREME_WRITE_GOLDEN=1`, a test creates a missing file. It never overwrites an existing one.

use std::fmt::Debug;
use std::path::Path;

use super::{Record, decode_prefix, encode_into};

/// Checks that `newest` encodes to the current golden file in `dir`, and that the golden file of each version
/// in `old` still decodes to its samples.
///
/// # Panics
/// If either check fails, or a golden file is missing.
#[track_caller]
#[expect(clippy::disallowed_methods, reason = "a test reads its own data")]
pub fn check<R: Record + PartialEq + Debug>(dir: &Path, newest: &[R], old: &[(u16, &[R])]) {
    let name = R::NAME;
    let path = |version: u16| dir.join(format!("{name}-v{version}.bin"));
    let mut current = Vec::new();
    for sample in newest {
        encode_into(sample, &mut current).expect("a sample fits its limit");
    }
    let file = path(R::VERSION);
    if std::env::var_os("TRIREME_WRITE_GOLDEN").is_some() && !file.exists() {
        std::fs::create_dir_all(dir).expect("failed to create testdata");
        std::fs::write(&file, &current).expect("failed to write the golden file");
    }
    let versions = old.iter().copied().chain([(R::VERSION, newest)]);
    let supplied: Vec<u16> = versions.clone().map(|(version, _)| version).collect();
    let expected: Vec<u16> = (R::OLDEST..=R::VERSION).collect();
    assert_eq!(supplied, expected, "{name}: every supported version needs samples, in order");
    for (version, samples) in versions {
        let file = path(version);
        let golden = std::fs::read(&file).unwrap_or_else(|error| {
            panic!("{}: {error}: add the golden bytes of {name} with TRIREME_WRITE_GOLDEN=1", file.display())
        });
        let mut rest = golden.as_slice();
        for sample in samples {
            let read: R = decode_prefix(&mut rest)
                .unwrap_or_else(|error| panic!("{name} version {version} no longer decodes: {error}"));
            assert_eq!(read, *sample, "{name} version {version} decodes to a different value");
        }
        assert!(rest.is_empty(), "{name} version {version}: {} golden bytes are left over", rest.len());
        assert!(
            version != R::VERSION || golden == current,
            "the encoding of {name} changed: bump its version, keep a decoder for the old one, and add a \
             golden file"
        );
    }
}
