//! The macro that declares a table of codes.

/// Declares a constant for each code, and a `name` function that maps numbers to names. A duplicate number is
/// a compile error, because its match arm is unreachable.
macro_rules! codes {
    ($($(#[$meta:meta])* $name:ident = $number:literal,)+) => {
        $($(#[$meta])* pub const $name: i32 = $number;)+

        /// Returns the name of a code, or `None` if the table does not have it.
        #[deny(unreachable_patterns)]
        pub fn name(code: i32) -> Option<&'static str> {
            Some(match code {
                $($name => stringify!($name),)+
                _ => return None,
            })
        }
    };
}
pub(crate) use codes;
