//! The admin tool as a standalone binary: `cargo run -p trireme-admin --example mqadmin -- clusterList`.

use std::process::ExitCode;

fn main() -> ExitCode {
    admin::run(std::env::args_os())
}
