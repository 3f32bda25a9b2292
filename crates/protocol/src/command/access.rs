//! Users and what is allowed to them: codes 3001 to 3010.

use crate::command::header;
use crate::json::body::json_body;

header! {
    /// 3001 to 3004: about one user.
    pub struct UserRequest {
        /// Its name.
        pub username: Option<String> => "username",
    }

    /// 3005: users.
    pub struct ListUsers {
        /// What their names contain.
        pub filter: Option<String> => "filter",
    }

    /// 3006, 3007 and 3009: about what is allowed to one user.
    pub struct AclRequest {
        /// `User:` and its name.
        pub subject: Option<String> => "subject",
    }

    /// 3008: removes what is allowed to one user, or one entry of it.
    pub struct DeleteAcl {
        /// `User:` and its name.
        pub subject: Option<String> => "subject",
        /// `Custom` or `Default`.
        pub policy_type: Option<String> => "policyType",
        /// The entry's; without one all go.
        pub resource: Option<String> => "resource",
    }

    /// 3010: what is allowed to users.
    pub struct ListAcls {
        /// What subjects contain.
        pub subject_filter: Option<String> => "subjectFilter",
        /// What resources contain.
        pub resource_filter: Option<String> => "resourceFilter",
    }
}

json_body! {
    /// A user.
    pub struct UserInfo {
        /// In clear, as signatures need it.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub password: Option<String> => "password",
        /// `enable` or `disable`.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub user_status: Option<String> => "userStatus",
        /// `Super` or `Normal`.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub user_type: Option<String> => "userType",
        /// Its name.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub username: Option<String> => "username",
    }

    /// What is allowed to a user.
    pub struct AclInfo {
        /// By their types.
        pub policies: Vec<PolicyInfo> => "policies",
        /// `User:` and its name.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub subject: Option<String> => "subject",
    }

    /// The entries of one type.
    pub struct PolicyInfo {
        /// One a resource.
        pub entries: Vec<PolicyEntryInfo> => "entries",
        /// `Custom`, which it is without a word, or `Default`.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub policy_type: Option<String> => "policyType",
    }

    /// What may be done with a resource, or not.
    pub struct PolicyEntryInfo {
        /// `Pub`, `Sub` and so on.
        pub actions: Vec<String> => "actions",
        /// `Allow` or `Deny`.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub decision: Option<String> => "decision",
        /// `*`, or its type and name, as `Topic:orders*`.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub resource: Option<String> => "resource",
        /// Addresses and networks that it is for; none: all.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub source_ips: Vec<String> => "sourceIps",
    }
}
