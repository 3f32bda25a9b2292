//! Name server configuration: RocketMQ's properties and a few Trireme extensions.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use protocol::proof::RegisterSecret;
use settings::{EffectiveValue, Networks, Notice, Properties, Reader, SettingErrors, Vocabulary};
use tls::{ServerSettings, TrustedProxies};

/// The configuration of a name server.
#[derive(Clone, Debug)]
pub struct Config {
    /// `bindAddress` and `listenPort`: the port for clients and brokers. Default `0.0.0.0:9876`.
    pub listen: SocketAddr,
    /// `httpAddress` and `httpPort`. Default `bindAddress` and `listenPort` + 3.
    pub http: SocketAddr,
    /// Whether either was set explicitly. If not, the name server starts without HTTP when that port is in
    /// use.
    pub http_is_required: bool,
    /// `httpNames` (extension): the host names of the HTTP API. Default none.
    pub http_names: Vec<String>,
    /// `kvConfigPath`: the KV config file. Default `$HOME/namesrv/kvConfig.json`.
    pub kv_config_path: PathBuf,
    /// `scanNotActiveBrokerInterval`: how often to check for expired brokers. Default 5,000 ms.
    pub scan_interval: Duration,
    /// `serverChannelMaxIdleTimeSeconds`: idle connections are closed after this long. Default 120 s.
    pub idle_close: Duration,
    /// `registerSecret`, or the first line of `registerSecretFile` (extensions): the secret with which brokers and
    /// tools prove that they may register and make changes.
    pub register_secret: Option<RegisterSecret>,
    /// `clientNetworks` and `adminNetworks` (extensions).
    pub networks: Networks,
    /// TLS settings for its ports.
    pub tls: ServerSettings,
    /// `trustedProxies`: the addresses from which `listen` accepts a PROXY header. Default none.
    pub trusted_proxies: TrustedProxies,
    /// The settings that can be changed at runtime.
    pub switches: Switches,
    /// Every property with its value, sorted by name, for `mqadmin getNamesrvConfig` and `-p`.
    pub effective: Vec<EffectiveValue>,
}

/// The flags that `mqadmin updateNamesrvConfig` can change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "each mirrors a property")]
pub struct Switches {
    /// `orderMessageEnable`: routes include their topic's order config. Default false.
    pub order_message_enable: bool,
    /// `returnOrderTopicConfigToBroker`: registration responses include the order config. Default true.
    pub return_order_topic_config_to_broker: bool,
    /// `deleteTopicWithBrokerRegistration`: a leader's registration removes the topics that it omits. Default
    /// false.
    pub delete_topic_with_broker_registration: bool,
    /// `enableAllTopicList`: clients may list all topics. Default true.
    pub enable_all_topic_list: bool,
    /// `enableTopicList`: clients may list topics by cluster and by unit. Default true.
    pub enable_topic_list: bool,
}

impl Default for Switches {
    fn default() -> Self {
        Self {
            order_message_enable: false,
            return_order_topic_config_to_broker: true,
            delete_topic_with_broker_registration: false,
            enable_all_topic_list: true,
            enable_topic_list: true,
        }
    }
}

/// The property names of the [`Switches`].
const SWITCH_NAMES: [&str; 5] = [
    "orderMessageEnable",
    "returnOrderTopicConfigToBroker",
    "deleteTopicWithBrokerRegistration",
    "enableAllTopicList",
    "enableTopicList",
];

impl Switches {
    fn by_name(&mut self, name: &str) -> Option<&mut bool> {
        match name {
            "orderMessageEnable" => Some(&mut self.order_message_enable),
            "returnOrderTopicConfigToBroker" => Some(&mut self.return_order_topic_config_to_broker),
            "deleteTopicWithBrokerRegistration" => Some(&mut self.delete_topic_with_broker_registration),
            "enableAllTopicList" => Some(&mut self.enable_all_topic_list),
            "enableTopicList" => Some(&mut self.enable_topic_list),
            _ => None,
        }
    }
}

/// RocketMQ name server properties that are accepted but have no effect.
const VOCABULARY: Vocabulary = Vocabulary {
    aliases: &[],
    without_effect: &[
        "*ThreadPoolNums",
        "*ThreadPoolQueueCapacity",
        "clientCallbackExecutorThreads",
        "clusterTest",
        "configBlackList",
        "configStorePath",
        "enableControllerInNamesrv",
        "enableShutdownGracefully",
        "needWaitForService",
        "notifyMinBrokerIdChanged",
        "productEnvName",
        "rocketmqHome",
        "server*SemaphoreValue",
        "server*Threads",
        "serverNettyWorkerGroupEnable",
        "serverPooledByteBufAllocatorEnable",
        "serverSocket*",
        "shutdownWaitTimeSeconds",
        "supportActingMaster",
        "tls.client.*",
        "tls.enable",
        "unRegisterBrokerQueueCapacity",
        "useEpollNativeSelector",
        "waitSecondsForService",
        "writeBuffer*WaterMark",
    ],
    security: &["registerSecret*", "tls.*"],
};

/// Properties that `mqadmin updateNamesrvConfig` may not change; RocketMQ's `configBlackList`.
const BLACK_LIST: [&str; 3] = ["configBlackList", "configStorePath", "kvConfigPath"];

impl Config {
    /// Builds the configuration from `properties`, expanding `$HOME` to `home`. Also returns notices for the
    /// operator.
    ///
    /// # Errors
    /// Returns every invalid value with its location.
    pub fn read(properties: Properties, home: &str) -> Result<(Self, Vec<Notice>), SettingErrors> {
        let mut reader = Reader::new(properties, VOCABULARY, Path::new(home));
        let any_address = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
        let bind = reader.ip("bindAddress", any_address);
        let port = reader.integer("listenPort", 9876, 0..=65535, "") as u16;
        let http_is_required = reader.is_set("httpPort") || reader.is_set("httpAddress");
        let http_bind = reader.ip("httpAddress", bind);
        let http_port = reader.integer("httpPort", default_http_port(port).into(), 0..=65535, "") as u16;
        if http_bind == bind && http_port == port && port != 0 {
            reader.reject(&["listenPort", "httpPort"], "these must be different ports");
        }
        let http_names = reader.host_names("httpNames");
        let kv_config_path = reader.path("kvConfigPath", &Path::new(home).join("namesrv/kvConfig.json"));
        if kv_config_path.as_os_str().is_empty() {
            reader.reject_value("kvConfigPath", "the path of a file");
        }
        let scan_ms = reader.integer("scanNotActiveBrokerInterval", 5_000, 1..=3_600_000, "ms");
        let idle_s = reader.integer("serverChannelMaxIdleTimeSeconds", 120, 1..=86_400, "s");
        let register_secret = reader.secret("registerSecret", "registerSecretFile").map(RegisterSecret::new);
        let networks = Networks::read(&mut reader);
        let tls = ServerSettings::read(&mut reader);
        let trusted_proxies = TrustedProxies::read(&mut reader);
        let mut switches = Switches::default();
        for name in SWITCH_NAMES {
            if let Some(switch) = switches.by_name(name) {
                *switch = reader.bool(name, *switch);
            }
        }
        let mut values = reader.finish()?;
        values.effective.sort_by_key(|entry| entry.name);
        let config = Self {
            listen: SocketAddr::new(bind, port),
            http: SocketAddr::new(http_bind, http_port),
            http_is_required,
            http_names,
            kv_config_path,
            scan_interval: Duration::from_millis(scan_ms),
            idle_close: Duration::from_secs(idle_s),
            register_secret,
            networks,
            tls,
            trusted_proxies,
            switches,
            effective: values.effective,
        };
        Ok((config, values.notices))
    }

    /// The file with the broker groups that this name server has seen. Name servers on one machine, including
    /// RocketMQ's, share the default KV config, which only an operator may rewrite.
    pub fn known_groups_path(&self) -> PathBuf {
        self.kv_config_path.with_extension(format!("groups-{}.json", self.listen.port()))
    }
}

/// Derives the HTTP port from the listen port, so that several name servers can share a machine. RocketMQ's
/// controller uses 9877 and 9878.
fn default_http_port(listen_port: u16) -> u16 {
    if listen_port == 0 { 0 } else { listen_port.checked_add(3).unwrap_or(listen_port - 3) }
}

/// Why [`LiveConfig::update`] rejected an update. A rejected update changes nothing.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum UpdateError {
    /// The property is blacklisted. The text is RocketMQ's, because tools may match on it.
    #[error("Can not update config in black list.")]
    BlackListed,
    /// The property is read only at startup.
    #[error(
        "{name} cannot be changed while the name server runs; set it in the configuration file and restart"
    )]
    Immutable {
        /// The property.
        name: String,
    },
    /// The property does not exist.
    #[error("{name} is not a known property")]
    Unknown {
        /// The property.
        name: String,
    },
    /// The request is not a valid property file.
    #[error("cannot read the properties: {0}")]
    Syntax(#[from] settings::SyntaxError),
}

/// The configuration of a running name server. Only the switches can change.
pub(crate) struct LiveConfig {
    effective: Vec<EffectiveValue>,
    switches: [AtomicBool; SWITCH_NAMES.len()],
}

impl LiveConfig {
    pub fn new(config: &Config) -> Self {
        let mut switches = config.switches;
        let is_on = |name| switches.by_name(name).is_some_and(|switch| *switch);
        Self { effective: config.effective.clone(), switches: SWITCH_NAMES.map(is_on).map(AtomicBool::new) }
    }

    pub fn switches(&self) -> Switches {
        let mut switches = Switches::default();
        for (name, value) in SWITCH_NAMES.iter().zip(&self.switches) {
            if let Some(switch) = switches.by_name(name) {
                *switch = value.load(Ordering::Relaxed);
            }
        }
        switches
    }

    /// Applies the properties in `text` atomically. The changes last until the next restart.
    pub fn update(&self, text: &[u8]) -> Result<(), UpdateError> {
        let properties = Properties::parse(text, "request")?;
        let mut changes = Vec::new();
        for entry in properties.entries() {
            let name = entry.key.as_str();
            if BLACK_LIST.contains(&name) {
                return Err(UpdateError::BlackListed);
            }
            if let Some(index) = SWITCH_NAMES.iter().position(|switch| *switch == name) {
                changes.push((index, entry.value.eq_ignore_ascii_case("true")));
            } else if self.effective.iter().any(|known| known.name == name) {
                return Err(UpdateError::Immutable { name: name.to_owned() });
            } else if !is_ignored(name) {
                return Err(UpdateError::Unknown { name: name.to_owned() });
            }
        }
        for (index, value) in changes {
            self.switches[index].store(value, Ordering::Relaxed);
            tracing::info!(property = SWITCH_NAMES[index], value, "property changed");
        }
        Ok(())
    }

    /// Formats all properties as a property file, sorted by name.
    pub fn text(&self) -> String {
        let mut switches = self.switches();
        let lines = self.effective.iter().map(|entry| match switches.by_name(entry.name) {
            Some(switch) => format!("{}={switch}\n", entry.name),
            None => format!("{}={}\n", entry.name, entry.value),
        });
        lines.collect()
    }
}

fn is_ignored(name: &str) -> bool {
    VOCABULARY.without_effect.iter().any(|pattern| match pattern.split_once('*') {
        None => *pattern == name,
        Some((head, tail)) => name.strip_prefix(head).is_some_and(|rest| rest.ends_with(tail)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<(Config, Vec<Notice>), SettingErrors> {
        Config::read(Properties::parse(text.as_bytes(), "namesrv.conf").unwrap(), "/h")
    }

    #[test]
    fn defaults_are_rocketmqs() {
        let (config, notices) = read("").unwrap();
        assert_eq!(config.listen.to_string(), "0.0.0.0:9876");
        assert_eq!(config.http.to_string(), "0.0.0.0:9879");
        assert!(!config.http_is_required);
        assert_eq!(config.kv_config_path.to_str(), Some("/h/namesrv/kvConfig.json"));
        assert_eq!(config.scan_interval, Duration::from_secs(5));
        assert_eq!(config.switches, Switches::default());
        assert!(notices.is_empty());
    }

    #[test]
    fn reads_a_rocketmq_file_and_reports_ignored_properties() {
        let text = "listenPort = 19876\nbindAddress=127.0.0.1\norderMessageEnable=TRUE\nhttpPort=8080\n\
                    serverWorkerThreads=8\nlistenport=1\nclusterTest=false";
        let (config, notices) = read(text).unwrap();
        assert_eq!(config.listen.to_string(), "127.0.0.1:19876");
        assert_eq!(config.http.to_string(), "127.0.0.1:8080");
        assert!(config.http_is_required && config.switches.order_message_enable);
        let notices: Vec<_> = notices.iter().map(ToString::to_string).collect();
        let expected = [
            "namesrv.conf line 5: serverWorkerThreads is accepted but has no effect",
            "namesrv.conf line 6: unknown property listenport is ignored; did you mean listenPort?",
            "namesrv.conf line 7: clusterTest is accepted but has no effect",
        ];
        assert_eq!(notices, expected);
    }

    #[test]
    fn reports_all_invalid_values() {
        let text = "listenPort=98760\nbindAddress=nowhere\nscanNotActiveBrokerInterval=0";
        let errors = read(text).unwrap_err();
        assert_eq!(errors.errors.len(), 3, "{errors}");
        let errors = read("listenPort=9876\nhttpPort=9876").unwrap_err();
        assert!(errors.to_string().contains("must be different ports"), "{errors}");
    }

    #[test]
    fn switch_names_cover_every_switch_once() {
        let mut switches = Switches::default();
        for name in SWITCH_NAMES {
            *switches.by_name(name).unwrap() ^= true;
        }
        let differs = |switch: bool, default: bool| switch != default;
        let (all, none) = (switches, Switches::default());
        assert!(differs(all.order_message_enable, none.order_message_enable));
        assert!(differs(all.return_order_topic_config_to_broker, none.return_order_topic_config_to_broker));
        assert!(differs(
            all.delete_topic_with_broker_registration,
            none.delete_topic_with_broker_registration
        ));
        assert!(differs(all.enable_all_topic_list, none.enable_all_topic_list));
        assert!(differs(all.enable_topic_list, none.enable_topic_list));
        assert!(!LiveConfig::new(&read("enableTopicList=false").unwrap().0).switches().enable_topic_list);
    }

    #[test]
    fn an_update_changes_switches_and_nothing_else() {
        let live = LiveConfig::new(&read("").unwrap().0);
        assert_eq!(live.update(b""), Ok(()));
        assert_eq!(live.update(b"clusterTest=false\norderMessageEnable=true"), Ok(()));
        assert!(live.switches().order_message_enable);
        assert!(live.text().contains("\norderMessageEnable=true\n"));
        assert_eq!(live.update(b"enableTopicList=false\nkvConfigPath=/x"), Err(UpdateError::BlackListed));
        assert!(live.switches().enable_topic_list, "all or nothing");
        let immutable = UpdateError::Immutable { name: "listenPort".into() };
        assert_eq!(live.update(b"listenPort=1"), Err(immutable));
        assert_eq!(live.update(b"color=red"), Err(UpdateError::Unknown { name: "color".into() }));
    }
}
