//! Release numbers for the `version` member of a header. Each is an ordinal in Java's `MQVersion`.

use std::sync::LazyLock;

/// The release that Trireme reports: 5.3.3.
///
/// Java clients reject SQL filters if a broker reports less than 232, and request the old route JSON from a
/// name server below 401. Above 475 a server may send `GO_AWAY`, which Trireme never does.
pub const VERSION: i32 = 479;

/// 3.0.11: the first release whose broker registration is JSON (or compressed) rather than a bare topic
/// table.
pub const V3_0_11: i32 = 37;
/// 3.1.8-SNAPSHOT: the oldest consumer that can report its running info.
pub const V3_1_8_SNAPSHOT: i32 = 62;
/// 3.4.9: the first release in which a client's `maxReconsumeTimes` overrides its group's.
pub const V3_4_9: i32 = 121;
/// 4.9.3: the last release whose clients add a field to a request after signing it.
pub const V4_9_3: i32 = 399;
/// 4.9.4: the first release whose clients request strictly quoted route JSON.
pub const V4_9_4: i32 = 401;
/// 5.0.0: the first release whose compressed registration ends with a section on static topics.
pub const V5_0_0: i32 = 413;

const V4_0_0_SNAPSHOT: i32 = 212;

/// Returns Java's name for `version`, such as `V5_3_3` for [`VERSION`]. Of 3.x, only the releases above have one.
pub fn name(version: i32) -> Option<&'static str> {
    static NAMES: LazyLock<Vec<String>> = LazyLock::new(|| {
        // Java lists every release up to 5.9.9 in advance, each after its snapshot.
        let names = |number: i32| {
            ["_SNAPSHOT", ""]
                .map(|suffix| format!("V{}_{}_{}{suffix}", number / 100, number / 10 % 10, number % 10))
        };
        (400..600).flat_map(names).collect()
    });
    match version {
        V3_0_11 => Some("V3_0_11"),
        V3_1_8_SNAPSHOT => Some("V3_1_8_SNAPSHOT"),
        V3_4_9 => Some("V3_4_9"),
        _ => NAMES.get(usize::try_from(version.checked_sub(V4_0_0_SNAPSHOT)?).ok()?).map(String::as_str),
    }
}
