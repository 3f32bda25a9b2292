//! `trireme ready` against each kind of server.

use std::process::Output;

use rustix::process::Signal;

use crate::check;
use crate::server::Server;

fn assert_ready(output: &Output) {
    assert_eq!((output.status.code(), &output.stdout[..]), (Some(0), &b"ready\n"[..]), "{output:?}");
}

fn assert_not_ready(output: &Output, reason: &str) {
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(1) && stderr.contains(reason), "{output:?}");
    assert_eq!(stderr.lines().count(), 1, "{stderr}");
}

#[test]
fn a_server_that_is_paused_or_gone_is_not_ready() {
    let mut namesrv = Server::start("namesrv", "", &[]);
    assert_ready(&namesrv.ready(&[]));
    namesrv.signal(Signal::STOP);
    assert_not_ready(&namesrv.ready(&[]), "timed out");
    namesrv.signal(Signal::CONT);
    namesrv.stop();
    assert_not_ready(&namesrv.ready(&["--wait", "1"]), "cannot connect");
    check(&["ready", "--port", "0"], 2, "", "invalid value");
}

#[test]
fn the_servers_own_reason_is_reported() {
    assert_not_ready(&Server::start("proxy", "", &[]).ready(&[]), "trireme: not ready: no name server");
}

#[test]
fn a_node_that_enforces_users_and_tls_can_be_probed() {
    let properties = "authenticationEnabled=true\nhttpAccess=users\ntls.server.mode=enforcing\n\
         initAuthenticationUser={\"username\":\"root\",\"password\":\"secret\"}";
    assert_ready(&Server::start("broker", properties, &[]).ready(&["--wait", "60"]));
}

#[test]
fn the_property_file_supplies_the_port_and_the_client_certificate() {
    let dir = tempfile::tempdir().unwrap();
    let identity = harness::certificate::self_signed(dir.path(), "node").unwrap();
    let (certificate, key) = (identity.certificate.display(), identity.key.display());
    let properties = format!(
        "tls.server.mode=enforcing\ntls.server.certPath={certificate}\ntls.server.keyPath={key}\n\
         tls.server.need.client.auth=require\ntls.server.authClient=true\ntls.server.trustCertPath={certificate}"
    );
    let node = Server::start("broker", &properties, &[]);
    check(&["ready", "-c", node.conf.to_str().unwrap(), "--wait", "60"], 0, "ready", "");
    assert_not_ready(&node.ready(&[]), "pass -c FILE");
}
