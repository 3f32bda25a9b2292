//! A minimal browser for the console: cookies, redirects, links and forms over plain HTTP/1.0.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use futures_util::future::BoxFuture;
use harness::{WAIT_TIMEOUT, eventually};
use parking_lot::Mutex;
use platform::{Connection, Listener, Net, Platform};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpSocket;

/// An address of this machine that is not a loopback address. A node takes connections from it for remote.
pub fn remote_ip() -> IpAddr {
    let routes = std::fs::read_to_string("/proc/net/fib_trie").unwrap();
    let own = routes.lines().zip(routes.lines().skip(1)).filter(|(_, kind)| kind.contains("/32 host LOCAL"));
    let mut own = own.filter_map(|(line, _)| line.rsplit(' ').next()?.parse::<IpAddr>().ok());
    own.find(|ip| !ip.is_loopback()).expect("this machine has only loopback addresses")
}

/// Connects from the given local address.
pub struct SourceNet(pub IpAddr);

impl Net for SourceNet {
    fn listen(&self, _: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        Box::pin(async { Err(io::ErrorKind::Unsupported.into()) })
    }

    fn connect<'a>(&'a self, addr: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        Box::pin(async move {
            let (socket, peer) = (TcpSocket::new_v4()?, addr.parse().unwrap());
            socket.bind(SocketAddr::new(self.0, 0))?;
            let stream = socket.connect(peer).await?;
            let local = stream.local_addr()?;
            let (reader, writer) = stream.into_split();
            Ok(Connection { reader: Box::new(reader), writer: Box::new(writer), peer, local })
        })
    }
}

/// One visitor of one node. URLs are relative to `/ui/`, unless they start with a slash.
pub struct Browser {
    net: Arc<dyn Net>,
    addr: String,
    cookies: Mutex<BTreeMap<String, String>>,
}

impl Browser {
    /// A visitor on the node's own machine.
    pub fn local(http_addr: &str) -> Self {
        Self::from_ip(Ipv4Addr::LOCALHOST.into(), http_addr)
    }

    /// A visitor from [`remote_ip`].
    pub fn remote(http_addr: &str) -> Self {
        Self::from_ip(remote_ip(), http_addr)
    }

    pub fn from_ip(ip: IpAddr, http_addr: &str) -> Self {
        Self { net: Arc::new(SourceNet(ip)), addr: http_addr.to_owned(), cookies: Mutex::default() }
    }

    pub fn with_tls(self) -> Self {
        Self {
            net: tls::wrap_client(self.net, &tls::ClientSettings::default(), &Platform::os()).unwrap(),
            ..self
        }
    }

    pub async fn get(&self, url: &str) -> Page {
        self.request("GET", url, &[], b"").await.unwrap()
    }

    /// Reloads a page until it contains `text`.
    pub async fn wait_for(&self, url: &str, text: &str) -> Page {
        let load = async || self.request("GET", url, &[], b"").await.ok().filter(|page| page.contains(text));
        eventually(&format!("{text:?} on /ui/{url}"), WAIT_TIMEOUT, load).await
    }

    /// Submits a form, and follows the redirect to its result.
    pub async fn submit(&self, form: &Form) -> Page {
        if !form.is_post {
            return self.get(&form.url()).await;
        }
        let page = self.request("POST", &form.action, &[], form.encode().as_bytes()).await.unwrap();
        match page.header("location") {
            Some(location) => self.get(location.trim_start_matches(['.', '/'])).await,
            None => page,
        }
    }

    /// Returns the overview, or the sign-in page again.
    pub async fn sign_in(&self, user: &str, password: &str) -> Page {
        self.submit(&self.get("").await.form("sign-in").with("user", user).with("password", password)).await
    }

    /// Sends one request. `headers` may replace `Host`.
    pub async fn request(
        &self,
        method: &str,
        url: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> io::Result<Page> {
        let cookies: Vec<_> =
            self.cookies.lock().iter().map(|(name, value)| format!("{name}={value}")).collect();
        let (cookies, length) = (cookies.join("; "), body.len().to_string());
        let mut all =
            BTreeMap::from([("Host", &*self.addr), ("Cookie", &cookies), ("Content-Length", &length)]);
        all.extend(headers.iter().copied());
        let mut head =
            format!("{method} {}{url} HTTP/1.0\r\n", if url.starts_with('/') { "" } else { "/ui/" });
        for (name, value) in all {
            write!(head, "{name}: {value}\r\n").unwrap();
        }
        let mut connection = self.net.connect(&self.addr).await?;
        connection.writer.write_all(&[head.as_bytes(), b"\r\n", body].concat()).await?;
        connection.writer.flush().await?;
        let mut response = Vec::new();
        // The node may reset the connection after a complete response.
        let _ = tokio::time::timeout(WAIT_TIMEOUT, connection.reader.read_to_end(&mut response)).await?;
        let page = Page::parse(&String::from_utf8_lossy(&response)).ok_or(io::ErrorKind::UnexpectedEof)?;
        let cookie = page.header("set-cookie").and_then(|cookie| cookie.split(';').next()?.split_once('='));
        self.cookies.lock().extend(cookie.map(|(name, value)| (name.to_owned(), value.to_owned())));
        Ok(page)
    }
}

/// A response.
#[derive(Debug)]
pub struct Page {
    pub status: u16,
    head: String,
    pub body: String,
}

impl Page {
    fn parse(response: &str) -> Option<Self> {
        let (head, body) = response.split_once("\r\n\r\n")?;
        Some(Self {
            status: head.split(' ').nth(1)?.parse().ok()?,
            head: head.to_owned(),
            body: body.to_owned(),
        })
    }

    pub fn header(&self, name: &str) -> Option<&str> {
        self.head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }

    pub fn contains(&self, text: &str) -> bool {
        self.body.contains(text)
    }

    #[track_caller]
    pub fn assert(&self, status: u16, text: &str) {
        assert!(self.status == status && self.contains(text), "expected {status} with {text:?}: {self:?}");
    }

    /// The links to other pages of the same console.
    pub fn links(&self) -> Vec<String> {
        let links = self.body.split("<a ").skip(1).filter_map(|tag| attribute(tag, "href"));
        let links = links.map(|link| link.split('#').next().unwrap().trim_start_matches("./").to_owned());
        links.filter(|link| !link.contains("//")).collect()
    }

    pub fn forms(&self) -> Vec<Form> {
        self.body
            .split("<form")
            .skip(1)
            .filter_map(|form| Form::parse(form.split("</form>").next()?))
            .collect()
    }

    /// The first form with this action.
    #[track_caller]
    pub fn form(&self, action: &str) -> Form {
        let form = self.forms().into_iter().find(|form| form.action == action);
        form.unwrap_or_else(|| panic!("no form for {action}: {self:?}"))
    }
}

/// An attribute of the tag at the start of `markup`.
fn attribute(markup: &str, name: &str) -> Option<String> {
    let tag = format!(" {}", markup.split('>').next()?);
    let value = tag.split_once(&format!(" {name}=\""))?.1.split('"').next()?;
    Some(value.replace("&quot;", "\"").replace("&lt;", "<").replace("&gt;", ">").replace("&amp;", "&"))
}

/// A form with its initial values. Every checkbox counts as checked, and a `select` has its first option.
#[derive(Clone, Debug)]
pub struct Form {
    pub action: String,
    pub is_post: bool,
    pub fields: BTreeMap<String, String>,
}

impl Form {
    fn parse(markup: &str) -> Option<Self> {
        let mut fields = BTreeMap::new();
        let mut tags = markup.split('<').skip(1).peekable();
        while let Some(tag) = tags.next() {
            let Some(name) = attribute(tag, "name") else { continue };
            let holder = if tag.starts_with("select") { *tags.peek()? } else { tag };
            fields.entry(name).or_insert(attribute(holder, "value").unwrap_or_default());
        }
        let is_post = attribute(markup, "method").is_some_and(|method| method == "post");
        Some(Self { action: attribute(markup, "action")?, is_post, fields })
    }

    /// The `GET` form that leads to `url`. Its values must need no escaping.
    pub fn from_url(url: &str) -> Self {
        let (action, query) = url.split_once('?').unwrap_or((url, ""));
        let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
        let fields = pairs.map(|(name, value)| (name.to_owned(), value.replace("%25", "%"))).collect();
        Self { action: action.to_owned(), is_post: false, fields }
    }

    #[must_use]
    pub fn with(mut self, name: &str, value: &str) -> Self {
        self.fields.insert(name.to_owned(), value.to_owned());
        self
    }

    pub fn url(&self) -> String {
        format!("{}?{}", self.action, self.encode())
    }

    pub fn encode(&self) -> String {
        let escape = |byte: u8| {
            if byte.is_ascii_alphanumeric() { char::from(byte).to_string() } else { format!("%{byte:02X}") }
        };
        let pair = |(name, value): (&String, &String)| {
            format!("{name}={}", value.bytes().map(escape).collect::<String>())
        };
        self.fields.iter().map(pair).collect::<Vec<_>>().join("&")
    }
}
