//! The command line and its help texts.

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};

use clap::{Args, Parser, Subcommand};

/// The release number and the commit that the binary was built from.
pub(crate) const VERSION: &str = env!("TRIREME_VERSION");

/// Trireme: a RocketMQ-compatible message broker, replicated with Raft.
#[derive(Debug, Parser)]
#[command(name = "trireme", version = VERSION, disable_help_subcommand = true, arg_required_else_help = true)]
#[command(help_template = with_examples("\
Begin with:
  # a name server, a proxy and three nodes on this machine
  trireme up
Then point any RocketMQ client at 127.0.0.1:9876."))]
#[command(after_help = "\
Called as mqnamesrv, mqbroker or mqadmin (a link will do), it takes RocketMQ's own options.
Exit status: 0 done, 1 failed (the reason is on the standard error), 2 not understood.")]
pub(crate) struct Cli {
    /// What to do.
    #[command(subcommand)]
    pub command: Command,
}

/// One subcommand each.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Start a name server, a proxy and a group of three nodes on this machine, and keep them running
    Up(UpArgs),
    /// Run a name server (mqnamesrv)
    Namesrv(NamesrvArgs),
    /// Run one broker node (mqbroker)
    Broker(BrokerArgs),
    /// Run a proxy that hides failovers from clients; they use it as their name server
    Proxy(ProxyArgs),
    /// Ask and set what operators need, with RocketMQ's verbs (mqadmin)
    #[command(disable_help_flag = true)]
    Admin(ForwardedArgs),
    /// Break a group on purpose, and judge whether it kept its promises
    #[command(disable_help_flag = true)]
    Chaos(ForwardedArgs),
    /// Measure how fast a broker is, ours or RocketMQ's, and what this machine allows
    #[command(disable_help_flag = true)]
    Bench(ForwardedArgs),
    /// Carry the store of a node over that a build of format version 1 wrote
    Migrate(MigrateArgs),
    /// Print a sample: a property file, a systemd unit, a wrapper script, completions for a shell; without a
    /// name, which there are
    Conf {
        /// As `trireme conf` lists it
        #[arg(value_name = "NAME")]
        name: Option<String>,
    },
    /// Print the version
    Version,
}

/// `trireme migrate`.
#[derive(Debug, Args)]
#[command(after_help = "\
Stop all nodes of the group in order, carry each store over, then start the nodes with their new directories. The old ones
stay as they are, and take as much room again until you delete them.")]
#[command(help_template = with_examples("\
Example:
  trireme migrate /var/lib/trireme/store /var/lib/trireme/store-2"))]
pub(crate) struct MigrateArgs {
    /// storePathRootDir of the old node, which is stopped
    #[arg(value_name = "OLD")]
    pub old: PathBuf,
    /// A directory that does not exist yet
    #[arg(value_name = "NEW")]
    pub new: PathBuf,
}

/// What another crate takes apart, `--help` included.
#[derive(Debug, Args)]
pub(crate) struct ForwardedArgs {
    /// Verb and options; --help tells them
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "ARGS")]
    pub args: Vec<OsString>,
}

/// `trireme up`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Ports, each moved by --port-offset:
  name server 9876 (HTTP 9879)
  proxy  clients 30899, 30901   HTTP 30903
  n0     clients 30909, 30911   HTTP 30913   peers 30915
  n1     clients 30919, 30921   HTTP 30923   peers 30925
  n2     clients 30929, 30931   HTTP 30933   peers 30935

Applications use the name server. Topic routes point to the proxy, which keeps clients connected when a node dies.

Below the directory: conf/ (written at each start), logs/, n0/ to n2/ (the data), and up.json, which always says
what runs where. A second start finds the data again. Ctrl-C stops everything. A node that died comes back after
three seconds.")]
#[command(help_template = with_examples("\
Examples:
  trireme up
  trireme up --dir /tmp/second --port-offset 1000
  trireme up --set fileReservedTime=12 --set autoCreateTopicEnable=false"))]
pub(crate) struct UpArgs {
    /// Where everything is kept; made if missing
    #[arg(long, value_name = "DIR", default_value = "trireme-data")]
    pub dir: PathBuf,
    /// Move all ports up by this many, to run several groups side by side; keep their offsets 100 apart
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = clap::value_parser!(u16).range(0..=24_000))]
    pub port_offset: u16,
    /// Nodes in the group: 3, or 1 that survives nothing; a directory keeps the number it began with
    #[arg(long, value_name = "N", value_parser = ["1", "3"])]
    pub nodes: Option<String>,
    /// The address of this machine to listen on and to tell clients; with 0.0.0.0 the one it sends from is
    /// told
    #[arg(long, value_name = "IP", default_value = "127.0.0.1")]
    pub host: std::net::IpAddr,
    /// A property for every broker, over all others; repeatable
    #[arg(long, value_name = "KEY=VALUE")]
    pub set: Vec<String>,
    /// Do not restart a node, the name server or the proxy when it dies
    #[arg(long)]
    pub no_restart: bool,
    /// Run no proxy, and put the nodes themselves into topic routes; implied by setting secondName,
    /// pullFromFollowers or groupAddress
    #[arg(long)]
    pub direct: bool,
}

/// `trireme namesrv`.
#[derive(Debug, Args)]
#[command(help_template = with_examples("\
Example:
  trireme namesrv -c conf/namesrv.conf"))]
#[command(after_help = "\
SIGTERM and Ctrl-C stop it cleanly. TRIREME_LOG=debug logs more.")]
pub(crate) struct NamesrvArgs {
    /// Property file, with RocketMQ's names
    #[arg(short = 'c', long = "configFile", value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// A property over those of the file; repeatable
    #[arg(long, value_name = "KEY=VALUE")]
    pub set: Vec<String>,
    /// Print every value in force as a property file, and exit
    #[arg(short = 'p', long = "printConfigItem")]
    pub print_all: bool,
    /// Accepted because RocketMQ's script takes it; a name server asks no other
    #[arg(short = 'n', long = "namesrvAddr", hide = true, value_name = "ADDRS")]
    pub namesrv_addrs: Option<String>,
    /// What RocketMQ overlooks too
    #[arg(hide = true, value_name = "ARGS")]
    pub rest: Vec<String>,
}

/// `trireme proxy`.
#[derive(Debug, Args)]
#[command(help_template = with_examples("\
Examples:
  # beside an application, which then uses 127.0.0.1:9876 as its name server
  trireme proxy -n 10.0.0.1:9876
  # at the edge of a cluster, with a fixed port for the group
  trireme proxy -n 10.0.0.1:9876 --bind 0.0.0.0 \\
    --advertise mq.example.com --group broker-a=10911"))]
#[command(after_help = "\
Each option sets the property named in parentheses. SIGTERM and Ctrl-C shut down cleanly.")]
pub(crate) struct ProxyArgs {
    /// Property file
    #[arg(short = 'c', long = "configFile", value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// The real name servers, separated by semicolons; default $NAMESRV_ADDR (namesrvAddr)
    #[arg(short = 'n', long = "namesrvAddr", value_name = "ADDRS")]
    #[expect(clippy::doc_markdown, reason = "this is the help text")]
    pub namesrv_addrs: Option<String>,
    /// The address to listen on; default 127.0.0.1 (bindAddress)
    #[arg(long, value_name = "IP")]
    pub bind: Option<String>,
    /// The port that applications use as their name server; default 9876, 0 for none (listenPort)
    #[arg(long, value_name = "PORT")]
    pub port: Option<String>,
    /// The port for /readyz and /metrics; default 9878, 0 for none (httpPort)
    #[arg(long, value_name = "PORT")]
    pub http_port: Option<String>,
    /// The host to put into routes; default the address that the client connected to (advertiseHost)
    #[arg(long, value_name = "HOST")]
    pub advertise: Option<String>,
    /// A fixed port for a broker group, which also takes PORT - 2; repeatable. Other groups get a port from
    /// 20000 to 20999 (groupPorts)
    #[arg(long, value_name = "NAME=PORT")]
    pub group: Vec<String>,
    /// Override a property; repeatable
    #[arg(long, value_name = "KEY=VALUE")]
    pub set: Vec<String>,
    /// Print the effective configuration as a property file, and exit
    #[arg(short = 'p', long = "printConfigItem")]
    pub print_all: bool,
}

/// `trireme broker`.
#[derive(Debug, Args)]
#[command(help_template = with_examples("\
Examples:
  # one node by itself, for development
  trireme broker -c conf/broker.conf
  # a node of a group, as RocketMQ's fast-try has it
  trireme broker -c conf/dledger/broker-n0.conf
  # check a file and print its values
  trireme broker -c conf/broker-a-n0.conf -p"))]
#[command(after_help = "\
Unknown names are warnings, bad values are refused. SIGTERM and Ctrl-C stop it cleanly. TRIREME_LOG=debug logs more.")]
pub(crate) struct BrokerArgs {
    /// Property file, with RocketMQ's names
    #[arg(short = 'c', long = "configFile", value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Name servers, host:port separated by semicolons, over namesrvAddr of the file
    #[arg(short = 'n', long = "namesrvAddr", value_name = "ADDRS")]
    pub namesrv_addrs: Option<String>,
    /// A property over those of the file; repeatable
    #[arg(long, value_name = "KEY=VALUE")]
    pub set: Vec<String>,
    /// Print every value in force as a property file, and exit
    #[arg(short = 'p', long = "printConfigItem")]
    pub print_all: bool,
    /// Print the important values in force, and exit
    #[arg(short = 'm', long = "printImportantConfig")]
    pub print_important: bool,
    /// Accepted because RocketMQ's script takes it; there is no proxy here
    #[arg(long, hide = true)]
    pub enable_proxy: bool,
    /// `-pc` of RocketMQ's script, accepted as well
    #[arg(long = "proxyConfigPath", hide = true, value_name = "FILE")]
    pub proxy_config: Option<PathBuf>,
    /// `-pm` of RocketMQ's script, accepted as well
    #[arg(long = "proxyMode", hide = true, value_name = "MODE")]
    pub proxy_mode: Option<String>,
    /// What RocketMQ overlooks too, such as autoCreateTopicEnable=true
    #[arg(hide = true, value_name = "ARGS")]
    pub rest: Vec<String>,
}

impl BrokerArgs {
    /// Returns a warning for each RocketMQ option or argument that has no effect here.
    pub(crate) fn ignored_warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        if self.enable_proxy {
            warnings.push("--enable-proxy has no effect: there is no gRPC proxy here".to_owned());
        }
        if let Some(file) = &self.proxy_config {
            warnings.push(format!("-pc {} has no effect: there is no gRPC proxy here", file.display()));
        }
        if let Some(mode) = &self.proxy_mode {
            warnings.push(format!("-pm {mode} has no effect: there is no gRPC proxy here"));
        }
        warnings.extend(self.rest.iter().map(|arg| match arg.split_once('=') {
            Some(_) => {
                format!("{arg} on the command line is ignored, as in RocketMQ; --set {arg} is not")
            }
            None => format!("{arg} on the command line is ignored"),
        }));
        warnings
    }
}

/// A help template that ends with `examples`. clap wraps `after_help`, which breaks commands, but never a
/// template's own text.
fn with_examples(examples: &str) -> String {
    ["{about-with-newline}\n{usage-heading} {usage}\n\n{all-args}{after-help}\n\n", examples].concat()
}

/// Inserts the subcommand that the binary's file name implies, such as `broker` for `mqbroker`.
pub(crate) fn expand_aliases(args: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let mut args: Vec<_> = args.into_iter().collect();
    let name = args.first().and_then(|name| Path::new(name).file_stem()).and_then(OsStr::to_str);
    let subcommand = match name {
        Some("mqnamesrv") => Some("namesrv"),
        Some("mqbroker") => Some("broker"),
        Some("mqadmin") => Some("admin"),
        _ => None,
    };
    if let Some(subcommand) = subcommand {
        args.insert(1, subcommand.into());
    }
    if args.get(1).is_some_and(|subcommand| subcommand == "broker") {
        args.iter_mut().skip(2).for_each(expand_short_option);
    }
    args
}

/// The name under which the admin tool presents itself, given `argv[0]`.
pub(crate) fn admin_name(program: Option<&OsStr>) -> &'static str {
    let stem = program.and_then(|name| Path::new(name).file_stem());
    if stem == Some(OsStr::new("mqadmin")) { "mqadmin" } else { "trireme admin" }
}

/// Rewrites the two-letter options of RocketMQ's script, which clap cannot parse, as long options.
fn expand_short_option(arg: &mut OsString) {
    let long = match arg.to_str() {
        Some("-pc") => "--proxyConfigPath",
        Some("-pm") => "--proxyMode",
        Some("-bc" | "--brokerConfigPath") => "--configFile",
        _ => return,
    };
    *arg = long.into();
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    fn parse(line: &str) -> Result<Cli, clap::error::ErrorKind> {
        let args = expand_aliases(line.split(' ').map(OsString::from));
        Cli::try_parse_from(args).map_err(|error| error.kind())
    }

    #[test]
    fn clap_definition_is_valid() {
        Cli::command().debug_assert();
    }

    #[test]
    fn the_file_name_chooses_the_command() {
        for line in [
            "mqbroker -c f -n a:1;b:2 -p",
            "/opt/bin/mqbroker -c f -n a:1;b:2 -p",
            "trireme broker -c f -n a:1;b:2 -p",
        ] {
            let Command::Broker(args) = parse(line).unwrap().command else { panic!("{line}") };
            assert_eq!(args.config.as_deref(), Some(Path::new("f")));
            assert_eq!(args.namesrv_addrs.as_deref(), Some("a:1;b:2"));
            assert!(args.print_all && !args.print_important && !args.enable_proxy);
        }
        assert!(matches!(parse("mqnamesrv -p").unwrap().command, Command::Namesrv(args) if args.print_all));
        for line in ["mqadmin topicList -n a:1 --help", "trireme admin topicList -n a:1 --help"] {
            let Command::Admin(forwarded) = parse(line).unwrap().command else { panic!("{line}") };
            assert_eq!(forwarded.args, ["topicList", "-n", "a:1", "--help"]);
        }
        assert!(matches!(parse("trireme chaos --help").unwrap().command, Command::Chaos(_)));
        assert!(matches!(parse("mqbroker --enable-proxy").unwrap().command, Command::Broker(_)));
    }

    #[test]
    fn accepts_command_lines_from_rocketmq_compose_files() {
        let parse_broker = |line: &str| match parse(line).unwrap().command {
            Command::Broker(args) => {
                (args.config.clone(), args.namesrv_addrs.clone(), args.ignored_warnings())
            }
            other => panic!("{other:?}"),
        };
        let (config, addrs, ignored) = parse_broker("mqbroker -n a:1 -c f autoCreateTopicEnable=true");
        assert_eq!((config.as_deref(), addrs.as_deref()), (Some(Path::new("f")), Some("a:1")));
        assert_eq!(
            ignored,
            ["autoCreateTopicEnable=true on the command line is ignored, as in RocketMQ; \
              --set autoCreateTopicEnable=true is not"]
        );
        let (config, addrs, ignored) = parse_broker("mqbroker -n a:1 -c f -pc proxy.json --enable-proxy");
        assert_eq!((config.as_deref(), addrs.as_deref()), (Some(Path::new("f")), Some("a:1")));
        assert_eq!(
            ignored,
            [
                "--enable-proxy has no effect: there is no gRPC proxy here",
                "-pc proxy.json has no effect: there is no gRPC proxy here"
            ]
        );
        let (config, _, ignored) = parse_broker("trireme broker -bc f -pm local");
        assert_eq!((config.as_deref(), ignored.len()), (Some(Path::new("f")), 1));
        let Command::Namesrv(args) = parse("mqnamesrv -n a:1 -c f").unwrap().command else { panic!() };
        assert_eq!((args.namesrv_addrs.as_deref(), args.print_all), (Some("a:1"), false));
    }

    #[test]
    fn up_has_defaults_and_bounds() {
        let Command::Up(args) = parse("trireme up").unwrap().command else { panic!() };
        assert_eq!((args.dir.as_path(), args.port_offset, args.nodes), (Path::new("trireme-data"), 0, None));
        let Command::Up(args) = parse("trireme up --nodes 1 --set a=b --set c=d").unwrap().command else {
            panic!()
        };
        assert_eq!((args.nodes.as_deref(), args.set.len()), (Some("1"), 2));
        for invalid in [
            "up --nodes 2",
            "up --port-offset 30000",
            "up --port-offset -1",
            "up --host nowhere",
            "up extra",
            "row",
        ] {
            assert!(parse(&format!("trireme {invalid}")).is_err(), "{invalid}");
        }
    }
}
