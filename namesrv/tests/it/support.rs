//! Test helpers: a name server on free ports, and fake brokers and clients.

use std::future::Future;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use namesrv::{Config, Namesrv};
use platform::{Net, Platform, TokioNet};
use protocol::Command;
use protocol::code::request;
use protocol::command::route::{RegisterBroker, RegisterBrokerBody, TopicConfigWrapper};
pub use protocol::perm::{ALL, READ_WRITE};
use protocol::route::{DataVersion, TopicConfig, TopicRouteData};
use remoting::{Client, ClientConfig, Connection};
use settings::Properties;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

/// Generous enough for a loaded machine. A passing test never waits this long.
pub const DEADLINE: Duration = Duration::from_secs(20);

pub async fn within<T>(what: &str, future: impl Future<Output = T>) -> T {
    timeout(DEADLINE, future).await.unwrap_or_else(|_| panic!("timed out waiting for {what}"))
}

/// Builds a configuration with free loopback ports, plus the lines in `extra`.
pub fn config(dir: &Path, extra: &str) -> Config {
    let kv = dir.join("kv.json");
    let text =
        format!("bindAddress=127.0.0.1\nlistenPort=0\nhttpPort=0\nkvConfigPath={}\n{extra}", kv.display());
    Config::read(Properties::parse(text.as_bytes(), "test.conf").unwrap(), "/nowhere").unwrap().0
}

/// A running name server and its data directory.
pub struct TestServer {
    pub namesrv: Namesrv,
    pub dir: tempfile::TempDir,
}

impl TestServer {
    pub async fn start(extra: &str) -> Self {
        Self::start_with_kv(extra, None).await
    }

    pub async fn start_with_kv(extra: &str, kv: Option<&str>) -> Self {
        let dir = tempfile::tempdir().unwrap();
        if let Some(kv) = kv {
            let file =
                Platform::os().disk.open(&dir.path().join("kv.json"), platform::OpenMode::Create).unwrap();
            file.write_all_at(&[std::io::IoSlice::new(kv.as_bytes())], 0).unwrap();
        }
        let namesrv = Namesrv::start(&config(dir.path(), extra), &Platform::os()).await.unwrap();
        Self { namesrv, dir }
    }

    pub async fn connect(&self) -> Peer {
        let client = Client::new(Platform::os(), ClientConfig::default(), None);
        let connection = client.connection(&self.namesrv.local_addr().to_string()).await.unwrap();
        Peer { connection, _client: client }
    }

    /// Status and body of `GET path`.
    pub async fn http(&self, path: &str) -> (u16, String) {
        let addr = self.namesrv.http_addr().unwrap();
        let mut socket = TokioNet.connect(&addr.to_string()).await.unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nhost: {addr}\r\nconnection: close\r\n\r\n");
        socket.writer.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        within("the HTTP answer", socket.reader.read_to_string(&mut response)).await.unwrap();
        let status = response[9..12].parse().unwrap();
        (status, response.split_once("\r\n\r\n").unwrap().1.to_owned())
    }
}

/// One connection to the name server.
pub struct Peer {
    pub connection: Arc<Connection>,
    _client: Client,
}

impl Peer {
    pub async fn call(&self, command: Command) -> Command {
        self.connection.call(command, DEADLINE).await.unwrap()
    }

    pub async fn route(&self, topic: &str) -> Option<TopicRouteData> {
        let response =
            self.call(Command::request(request::GET_ROUTEINFO_BY_TOPIC).with("topic", topic)).await;
        match response.code {
            0 => Some(TopicRouteData::read(&response.body).unwrap()),
            17 => None,
            code => panic!("code {code}: {:?}", response.remark),
        }
    }

    /// Polls the route until `predicate` returns a value.
    pub async fn wait_for_route<T>(
        &self,
        topic: &str,
        what: &str,
        predicate: impl Fn(Option<TopicRouteData>) -> Option<T>,
    ) -> T {
        within(what, async {
            loop {
                if let Some(found) = predicate(self.route(topic).await) {
                    return found;
                }
            }
        })
        .await
    }
}

/// A node of a broker group, as it registers.
#[derive(Clone)]
pub struct Broker {
    pub header: RegisterBroker,
    pub body: RegisterBrokerBody,
}

impl Broker {
    /// A node of `group` in `cluster`; `topics` have read and write queues and a permission.
    pub fn new(cluster: &str, group: &str, id: i64, addr: &str, topics: &[(&str, i32, i32, i32)]) -> Self {
        let header = RegisterBroker {
            broker_name: group.into(),
            broker_addr: addr.into(),
            cluster_name: cluster.into(),
            ha_server_addr: addr.into(),
            broker_id: id,
            enable_acting_master: Some(false),
            ..RegisterBroker::default()
        };
        let topic = |(name, read, write, perm): &(&str, i32, i32, i32)| {
            let config = TopicConfig {
                topic_name: (*name).into(),
                read_queue_nums: *read,
                write_queue_nums: *write,
                perm: *perm,
                ..TopicConfig::default()
            };
            ((*name).to_owned(), config)
        };
        let wrapper = TopicConfigWrapper {
            topic_config_table: topics.iter().map(topic).collect(),
            ..TopicConfigWrapper::default()
        };
        let body =
            RegisterBrokerBody { topic_config_serialize_wrapper: wrapper, ..RegisterBrokerBody::default() };
        Self { header, body }
    }

    pub fn version(mut self, term: i64, counter: i64, timestamp: i64) -> Self {
        let version = DataVersion { counter, state_version: term, timestamp };
        self.body.topic_config_serialize_wrapper.data_version = version;
        self
    }

    /// The request, with its checksum.
    pub fn request(&self) -> Command {
        let mut header = self.header.clone();
        let (body, crc) = self.body.encode(header.compressed);
        header.body_crc32 = Some(crc);
        Command::request(request::REGISTER_BROKER).with_header(&header).with_body(body)
    }

    pub async fn register(&self, peer: &Peer) -> Command {
        let response = peer.call(self.request()).await;
        assert_eq!(response.code, 0, "{:?}", response.remark);
        response
    }
}
