//! Log replication to lagging and diverged followers, and application calls between nodes.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use platform::Platform;
use raft::{CallError, Node, NodeId, PeerHandler, Proposal};

use crate::group::{Echo, Group, Recorder, TIMEOUT, wait_for};

#[tokio::test]
async fn a_restarted_follower_catches_up() {
    let mut group = Group::start(3);
    let leader = group.leader().await;
    let lagging = group.running().into_iter().find(|id| *id != leader).unwrap();
    group.crash(lagging).await;
    for n in 0..300 {
        group.command(&format!("command {n}")).await;
    }
    group.start_node(lagging);
    assert_eq!(group.settle().await.commands.len(), 300);
}

#[tokio::test]
async fn an_old_leaders_uncommitted_entries_are_truncated() {
    let mut group = Group::start(3);
    group.command("kept").await;
    group.settle().await;
    let old = group.leader().await;
    let others: Vec<_> = group.running().into_iter().filter(|id| *id != old).collect();
    for id in &others {
        group.crash(*id).await;
    }
    // The old leader appends these while its lease lasts, but no other node receives them.
    let node = group.node(old);
    let before = group.view(old).last_log_index;
    let lost: Vec<_> =
        (0..10).map(|n| node.propose(Proposal::command(Bytes::from(format!("lost {n}"))))).collect();
    wait_for("the old leader to write them", || {
        let last = node.log().last();
        // The proposals are batched, so the number of entries varies.
        if last.is_some_and(|last| last.log_index > before) { Ok(()) } else { Err(last) }
    })
    .await;
    group.crash(old).await;
    for outcome in lost {
        assert!(outcome.await.is_err(), "acknowledged without a majority");
    }
    for id in &others {
        group.start_node(*id);
    }
    group.command("instead").await;
    group.start_node(old);
    let state = group.settle().await;
    let commands: Vec<_> = state.commands.into_iter().map(|(_, command)| command).collect();
    assert_eq!(commands, [b"kept".to_vec(), b"instead".to_vec()]);
}

#[tokio::test]
async fn applications_call_each_other() {
    let group = Group::start(3);
    group.leader().await;
    let time_limit = std::time::Duration::from_secs(5);
    let response = group.node(1).call_peer(3, "hello".into(), time_limit).await.unwrap();
    assert_eq!(response, "1 said hello");
    assert_eq!(group.node(2).peer_metadata(3).unwrap(), "node 3");
    let calls = (0..500).map(|n| {
        let node = group.node(2);
        tokio::spawn(
            async move { (n, node.call_peer(1, Bytes::from(n.to_string()), time_limit).await.unwrap()) },
        )
    });
    for call in calls.collect::<Vec<_>>() {
        let (n, response) = call.await.unwrap();
        assert_eq!(response, format!("2 said {n}"));
    }
    assert!(group.node(1).call_peer(9, Bytes::new(), time_limit).await.is_err());
}

/// Records the calls that arrive, and never responds to "wait".
#[derive(Clone, Default)]
struct Arrivals {
    received: Arc<Mutex<Vec<Bytes>>>,
    waiting: Arc<AtomicUsize>,
}

impl PeerHandler for Arrivals {
    fn call(&self, _from: NodeId, request: Bytes) -> BoxFuture<'static, Bytes> {
        if request == "wait" {
            self.waiting.fetch_add(1, Ordering::Relaxed);
            return Box::pin(std::future::pending());
        }
        self.received.lock().push(request.clone());
        Box::pin(async move { request })
    }
}

#[tokio::test]
async fn ordered_calls_arrive_in_order_and_are_not_blocked_by_other_calls() {
    const WAITING: usize = 256; // the limit of concurrent calls per connection
    let group = Group::stopped(2);
    let caller = Node::start(group.config(1), Platform::os(), Recorder::default(), Arc::new(Echo)).unwrap();
    let too_early = caller.call_ordered(2, vec!["too early".into()], TIMEOUT).await;
    assert!(matches!(too_early, Err(CallError::NotSent { node: 2, .. })), "{too_early:?}");

    let arrivals = Arrivals::default();
    for run in 0..2 {
        let callee =
            Node::start(group.config(2), Platform::os(), Recorder::default(), Arc::new(arrivals.clone()))
                .unwrap();
        // A node reopens its connections when it joins a group, which fails the pending calls.
        wait_for("the group to form", || {
            let views = [caller.view(), callee.view()];
            let is_formed = views.iter().all(|view| !view.fenced) && views.iter().any(raft::View::is_ready);
            if is_formed { Ok(()) } else { Err(views) }
        })
        .await;
        let waiting: Vec<_> = (0..WAITING)
            .map(|_| {
                let node = caller.clone();
                tokio::spawn(async move { node.call_peer(2, "wait".into(), TIMEOUT).await })
            })
            .collect();
        wait_for("all of them to arrive", || {
            let arrived = arrivals.waiting.load(Ordering::Relaxed);
            if arrived == (run + 1) * WAITING { Ok(()) } else { Err(arrived) }
        })
        .await;
        let behind = caller.call_peer(2, "behind them".into(), Duration::from_millis(300)).await;
        assert!(matches!(behind, Err(CallError::NoResponse { .. })), "{behind:?}");

        let numbers: Vec<String> = (0..1000).map(|n| format!("run {run} call {n}")).collect();
        let calls: Vec<_> = numbers
            .iter()
            .map(|number| {
                let (head, rest) = number.split_at(5);
                let parts = vec![Bytes::from(head.to_owned()), Bytes::new(), Bytes::from(rest.to_owned())];
                caller.call_ordered(2, parts, TIMEOUT)
            })
            .collect();
        // The order is fixed by the call, so it does not matter which future is awaited first.
        for (call, number) in calls.into_iter().zip(&numbers).rev() {
            assert_eq!(call.await.unwrap(), *number);
        }
        assert_eq!(std::mem::take(&mut *arrivals.received.lock()), numbers);
        callee.crash().await;
        for call in waiting {
            assert!(matches!(call.await.unwrap(), Err(CallError::NoResponse { .. })));
        }
    }
    let unknown = caller.call_ordered(9, Vec::new(), TIMEOUT).await;
    assert!(matches!(unknown, Err(CallError::UnknownPeer(9))), "{unknown:?}");
    caller.crash().await;
}
