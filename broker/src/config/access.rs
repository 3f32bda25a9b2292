//! Whether clients have to prove who they are, and may do only what is allowed to them.

use serde::Deserialize;
use settings::Reader;

use super::Quorum;

/// What is done with requests of those who may not have them done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccessMode {
    /// Nobody is asked anything.
    Off,
    /// They are done, and it is noted who would be refused.
    Observe,
    /// They are refused.
    Enforce,
}

impl AccessMode {
    const NAMES: [(&'static str, Self); 3] =
        [("off", Self::Off), ("observe", Self::Observe), ("enforce", Self::Enforce)];

    /// The mode with this name.
    pub(super) fn from_name(name: &str) -> Option<Self> {
        Self::NAMES.iter().find(|(label, _)| *label == name).map(|(_, mode)| *mode)
    }

    /// As the configuration has it.
    pub fn name(self) -> &'static str {
        Self::NAMES.iter().find(|(_, mode)| *mode == self).map_or("", |(label, _)| label)
    }
}

/// Who may change something over HTTP, beside users who may update the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HttpAccess {
    /// This machine, and all others until `accessMode` is `enforce`.
    Auto,
    /// This machine.
    Loopback,
    /// Nobody: for a node behind a proxy on its own machine.
    Users,
}

impl HttpAccess {
    const NAMES: [(&'static str, Self); 3] =
        [("auto", Self::Auto), ("loopback", Self::Loopback), ("users", Self::Users)];
}

/// A super user that the configuration names.
#[derive(Clone, PartialEq, Eq, Deserialize)]
pub struct BootstrapUser {
    /// Its name.
    pub username: String,
    /// In clear.
    pub password: String,
}

impl std::fmt::Debug for BootstrapUser {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FirstUser").field("username", &self.username).finish_non_exhaustive()
    }
}

/// Which clients have to sign, and how permissions are checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Access {
    /// `accessMode`, our own name: `off`, `observe` or `enforce`. Default `off`; `enforce` with `authenticationEnabled`.
    pub mode: AccessMode,
    /// `httpAccess`, our own name: `auto`, `loopback` or `users`. Default `auto`.
    pub http: HttpAccess,
    /// Whether it counts what is allowed to a user. Not with `authenticationEnabled` alone: then a signature is enough, as in
    /// RocketMQ.
    pub checks_permissions: bool,
    /// `authenticationWhitelist`: request codes that need no user, between commas. Default none.
    pub authentication_whitelist: Vec<i32>,
    /// `authorizationWhitelist`: request codes that any user may use. Default none.
    pub authorization_whitelist: Vec<i32>,
    /// `initAuthenticationUser`: a super user to begin with, as `{"username":"…","password":"…"}`. Made by the first leader while
    /// there is no user. Default none.
    pub initial_user: Option<BootstrapUser>,
    /// `resetAuthenticationUser`, our own name: the same, but made at every start whatever users there are, for operators who are locked
    /// out. Default none.
    pub reset_user: Option<BootstrapUser>,
}

impl Access {
    /// Whether a user's rules decide about requests with this code.
    pub fn checks_rules(&self, request_code: i32) -> bool {
        let lists = [&self.authentication_whitelist, &self.authorization_whitelist];
        self.checks_permissions && !lists.iter().any(|list| list.contains(&request_code))
    }

    pub(super) fn read(reader: &mut Reader, quorum: &Quorum) -> Self {
        if reader.safety_switch("aclEnable", false) {
            reader.reject(
                &["aclEnable"],
                "this is the access control of RocketMQ 4, with users in files; here the group keeps them. Set \
                 authenticationEnabled=true and authorizationEnabled=true, and take the file over with `trireme admin importAcl`",
            );
        }
        let authentication = reader.safety_switch("authenticationEnabled", false);
        let authorization = reader.safety_switch("authorizationEnabled", false);
        if authorization && !authentication {
            reader.reject(
                &["authorizationEnabled"],
                "without authenticationEnabled=true anybody could take any user's name",
            );
        }
        let default = if authentication { AccessMode::Enforce } else { AccessMode::Off };
        let mode = reader.one_of("accessMode", &default, &AccessMode::NAMES);
        if mode == AccessMode::Enforce && quorum.is_open {
            let reason = if quorum.peer_secret_is_optional {
                "with peerSecretOptional=true anyone who reaches the peers' ports gets past every check; remove it"
            } else {
                "without peerSecret anyone who reaches the peers' ports gets past every check; set the same one on all nodes"
            };
            reader.reject(&["accessMode", "authenticationEnabled"], reason);
        }
        Self {
            mode,
            http: reader.one_of("httpAccess", &HttpAccess::Auto, &HttpAccess::NAMES),
            checks_permissions: authorization || !authentication,
            authentication_whitelist: read_codes(reader, "authenticationWhitelist"),
            authorization_whitelist: read_codes(reader, "authorizationWhitelist"),
            initial_user: read_user(reader, "initAuthenticationUser"),
            reset_user: read_user(reader, "resetAuthenticationUser"),
        }
    }
}

/// RocketMQ's lists also have names of gRPC's calls, of which there are none here.
fn read_codes(reader: &mut Reader, name: &'static str) -> Vec<i32> {
    reader.list(name, ',').iter().filter_map(|code| code.parse().ok()).collect()
}

fn read_user(reader: &mut Reader, name: &'static str) -> Option<BootstrapUser> {
    let text = reader.optional_text(name)?;
    // The password must not be seen.
    reader.derive(name, "");
    let user = serde_json::from_str::<BootstrapUser>(&text).ok();
    let user = user.filter(|user| !user.username.trim().is_empty() && !user.password.is_empty());
    if user.is_none() {
        reader.reject(&[], format!(r#"{name} is not of the form {{"username":"admin","password":"…"}}"#));
    }
    user
}
