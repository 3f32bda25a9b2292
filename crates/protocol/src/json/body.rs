//! The macros that declare JSON bodies and enums.

/// Declares bodies that are parsed leniently and written compactly.
///
/// Each field is written as `pub name: Type => "member"`, followed by `= value` if an absent member should
/// not get the type's default. Fields are serialized in declaration order, so list them alphabetically by
/// member name.
macro_rules! json_body {
    ($(
        $(#[$meta:meta])*
        pub struct $body:ident {
            $( $(#[$field_meta:meta])* pub $field:ident : $type:ty => $member:literal $(= $default:expr)?, )*
        }
    )+) => {$(
        $(#[$meta])*
        #[derive(Debug, Clone, PartialEq, serde::Serialize)]
        pub struct $body {
            $( $(#[$field_meta])* #[serde(rename = $member)] pub $field: $type, )*
        }

        impl Default for $body {
            fn default() -> Self {
                Self { $( $field: $crate::json::body::default_of!($($default)?), )* }
            }
        }

        impl $crate::json::FromJson for $body {
            fn from_json(value: &serde_json::Value) -> Result<Self, $crate::json::JsonError> {
                let members = $crate::json::Members::of(value)?;
                Ok(Self { $(
                    $field: members.read_or($member, $crate::json::body::default_of!($($default)?))?,
                )* })
            }
        }

        impl $body {
            /// Parses the body leniently.
            ///
            /// # Errors
            /// Fails if it is not JSON, or a member has the wrong type.
            pub fn read(body: &[u8]) -> Result<Self, $crate::json::JsonError> {
                $crate::json::from_slice(body)
            }

            /// Serializes the body.
            pub fn to_bytes(&self) -> bytes::Bytes {
                $crate::json::to_bytes(self)
            }
        }
    )+};
}

/// The value of an absent member.
macro_rules! default_of {
    () => {
        Default::default()
    };
    ($default:expr) => {
        $default
    };
}

/// Declares an enum that is serialized by name. It can be parsed from its name, ignoring case, or from its
/// ordinal. As in fastjson, an unknown name reads as absent and an unknown ordinal is an error.
macro_rules! json_enum {
    ($(
        $(#[$meta:meta])*
        pub enum $name:ident { $( $(#[$variant_meta:meta])* $variant:ident = $text:literal, )+ }
    )+) => {$(
        $(#[$meta])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, serde::Serialize)]
        pub enum $name { $( $(#[$variant_meta])* #[serde(rename = $text)] $variant, )+ }

        impl $name {
            /// All variants, in ordinal order.
            pub const ALL: &'static [Self] = &[$(Self::$variant),+];

            /// The name on the wire.
            pub fn name(self) -> &'static str {
                match self { $( Self::$variant => $text, )+ }
            }

            /// Looks up a variant by name, ignoring case.
            pub fn from_name(name: &str) -> Option<Self> {
                Self::ALL.iter().copied().find(|one| one.name().eq_ignore_ascii_case(name))
            }
        }

        /// An absent or unknown value reads as the default.
        impl $crate::json::FromJson for $name {
            fn from_json(value: &serde_json::Value) -> Result<Self, $crate::json::JsonError> {
                <Option<Self> as $crate::json::FromJson>::from_json(value).map(Option::unwrap_or_default)
            }
        }

        impl $crate::json::FromJson for Option<$name> {
            fn from_json(value: &serde_json::Value) -> Result<Self, $crate::json::JsonError> {
                match value {
                    serde_json::Value::String(name) => Ok($name::from_name(name)),
                    serde_json::Value::Null => Ok(None),
                    _ => {
                        let ordinal = value.as_u64().and_then(|ordinal| usize::try_from(ordinal).ok());
                        let one = ordinal.and_then(|ordinal| $name::ALL.get(ordinal)).copied();
                        one.map(Some).ok_or_else(|| {
                            $crate::json::JsonError::member("", concat!("name or ordinal of ", stringify!($name)))
                        })
                    }
                }
            }
        }
    )+};
}

pub(crate) use {default_of, json_body, json_enum};
