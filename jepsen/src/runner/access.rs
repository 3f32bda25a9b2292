//! Access control for a group that the run has started.

use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use harness::raw_client::RawClient;
use harness::{Cluster, ClusterView, WAIT_TIMEOUT};
use platform::{OsRng, RngSource};
use protocol::signature::Credentials;
use protocol::{Command, RequestCode, ResponseCode};
use rand::Rng;
use serde_json::json;
use tokio::time::{Instant, interval};

/// The super user that the workloads sign as.
const USER: &str = "chaos";
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Creates a super user, switches the group to `accessMode=enforce`, and waits until every node rejects
/// unsigned requests.
///
/// The mode is set at run time and not in the nodes' files, so a node that loses its store can learn it only
/// from the log.
///
/// # Errors
/// If a step does not succeed within [`WAIT_TIMEOUT`].
pub(super) async fn enforce(cluster: &Cluster) -> Result<Credentials> {
    cluster.try_wait_for("the newest feature level", WAIT_TIMEOUT, ClusterView::at_newest_level).await?;
    let leader =
        cluster.broker_addr(cluster.try_wait_for("a leader", WAIT_TIMEOUT, ClusterView::leader).await?);
    let password = format!("{:032x}", OsRng.rng("password").random::<u128>());
    let user = Credentials::new(USER, &password);
    let unsigned = RawClient::new(USER);
    let signed = RawClient::new(USER).signed_by(Some(user.clone()));

    let body = json!({"username": USER, "password": password, "userType": "Super"}).to_string();
    let create = Command::request(RequestCode::AUTH_CREATE_USER).with("username", USER).with_body(body);
    retry(&unsigned, &leader, &create, ResponseCode::SUCCESS).await.context("failed to create a user")?;
    let update =
        Command::request(RequestCode::UPDATE_BROKER_CONFIG).with_body("accessMode=enforce\n".to_owned());
    retry(&signed, &leader, &update, ResponseCode::SUCCESS)
        .await
        .context("failed to set accessMode=enforce")?;
    let probe = Command::request(RequestCode::GET_BROKER_CONFIG);
    for addr in cluster.broker_addrs() {
        let refused = retry(&unsigned, &addr, &probe, ResponseCode::NO_PERMISSION).await;
        refused.with_context(|| format!("{addr} does not enforce access control"))?;
    }
    Ok(user)
}

/// Repeats `request` until the response has the code `expected`.
async fn retry(client: &RawClient, addr: &str, request: &Command, expected: i32) -> Result<()> {
    let (mut ticks, deadline) = (interval(POLL_INTERVAL), Instant::now() + WAIT_TIMEOUT);
    loop {
        ticks.tick().await;
        let error = match client.call(addr, request.clone(), CALL_TIMEOUT).await {
            Ok(response) if response.code == expected => return Ok(()),
            Ok(response) => anyhow!("code {} {}", response.code, response.remark.unwrap_or_default()),
            Err(error) => error.into(),
        };
        if Instant::now() >= deadline {
            return Err(error);
        }
    }
}
