//! Route table tests, without sockets or clocks.

use protocol::perm::{ALL, INHERIT, READ, READ_WRITE, WRITE};

use super::types::LeaderChange;
use super::*;

const NOW: Duration = Duration::from_secs(1_000);

fn queues(perm: i32) -> Queues {
    Queues { read: 4, write: 4, perm, topic_sys_flag: 0, message_type: None }
}

fn version(term: i64, counter: i64) -> DataVersion {
    DataVersion { state_version: term, counter, timestamp: 1 }
}

/// A registration of group `g` with the topics `t1` and `t2`. Its connection id equals its port.
fn broker(id: i64, port: u16, version: DataVersion) -> Registration {
    Registration {
        cluster: "c".into(),
        group: "g".into(),
        group_id: None,
        enforces_access: false,
        member_addrs: None,
        committed_end: None,
        slice: None,
        id,
        addr: format!("h:{port}"),
        group_address: None,
        drain_address: None,
        grpc: protocol::command::route::GrpcNode::default(),
        ha_addr: format!("h:{}", port + 1),
        zone: None,
        acting_master: Some(false),
        timeout: None,
        version,
        topics: vec![("t1".into(), queues(READ_WRITE)), ("t2".into(), queues(READ_WRITE))],
        deleted_topics: None,
        filter_servers: Vec::new(),
        connection: u64::from(port),
    }
}

fn with_topics(registration: Registration, topics: &[(&str, i32)]) -> Registration {
    let topics = topics.iter().map(|(topic, perm)| ((*topic).to_owned(), queues(*perm))).collect();
    Registration { topics, ..registration }
}

#[derive(Default)]
struct Fixture(RouteTable);

impl Fixture {
    fn register(&mut self, registration: Registration) -> RegisterOutcome {
        let registered = self.0.register(registration, false, NOW).unwrap();
        self.0.check();
        registered
    }

    fn register_err(&mut self, registration: Registration) -> RegisterError {
        let error = self.0.register(registration, false, NOW).unwrap_err();
        self.0.check();
        error
    }

    fn close(&mut self, connection: u64) -> usize {
        let removed = self.0.connection_closed(connection).len();
        self.0.check();
        removed
    }

    /// `id=addr` of each member of `g`.
    fn members(&self) -> String {
        let Some(group) = self.0.group("g") else { return String::new() };
        let members: Vec<_> =
            group.members.iter().map(|(id, member)| format!("{id}={}", member.addr)).collect();
        members.join(" ")
    }

    fn perm(&self, topic: &str) -> Option<i32> {
        let (_, queues) = *self.0.route(topic)?.first()?;
        Some(queues.perm)
    }
}

#[test]
fn failover_moves_addresses_and_reports_the_new_leader() {
    let mut fixture = Fixture::default();
    let first = fixture.register(broker(0, 1, version(1, 1))).leader_change.unwrap();
    assert_eq!(first, LeaderChange { from: None, to: "h:1".into(), term: 1 });
    fixture.register(broker(2, 2, version(1, 1)));
    let third = fixture.register(broker(3, 3, version(1, 1)));
    assert_eq!(third.master, Some(Master { addr: "h:1".into(), ha_addr: "h:2".into() }));
    assert_eq!(fixture.members(), "0=h:1 2=h:2 3=h:3");

    assert_eq!(fixture.close(1), 1);
    assert_eq!(fixture.members(), "2=h:2 3=h:3");
    let change = fixture.register(broker(0, 2, version(2, 1))).leader_change.unwrap();
    assert_eq!(change, LeaderChange { from: None, to: "h:2".into(), term: 2 });
    assert_eq!(fixture.members(), "0=h:2 3=h:3");
    fixture.register(broker(1, 1, version(2, 1)));
    assert_eq!(fixture.members(), "0=h:2 1=h:1 3=h:3");
    assert_eq!(fixture.register(broker(0, 2, version(2, 1))).leader_change, None);
}

#[test]
fn a_deposed_leader_does_not_take_the_route_back() {
    let mut fixture = Fixture::default();
    fixture.register(broker(0, 1, version(1, 1)));
    fixture.register(broker(0, 2, version(2, 1)));
    let late = with_topics(broker(0, 1, version(1, 9)), &[("t1", WRITE), ("t9", READ_WRITE)]);
    assert!(fixture.register(late.clone()).is_stale);
    assert_eq!(
        (fixture.members().as_str(), fixture.perm("t1"), fixture.perm("t9")),
        ("0=h:2", Some(READ_WRITE), None)
    );

    // Not even after its successor disconnects: the term is kept as long as the group is.
    fixture.register(broker(3, 3, version(2, 1)));
    fixture.close(2);
    assert!(fixture.register(late.clone()).is_stale);
    assert_eq!(fixture.members(), "3=h:3");

    // It may return as a follower, and a late registration from its time as leader does not evict it.
    fixture.register(broker(1, 1, version(2, 1)));
    assert!(fixture.register(late.clone()).is_stale);
    assert_eq!(fixture.members(), "1=h:1 3=h:3");

    // The term is dropped with the group's last member, since the group may be wiped and recreated.
    fixture.close(1);
    fixture.close(3);
    assert!(!fixture.register(late).is_stale);
    assert_eq!(fixture.members(), "0=h:1");
}

#[test]
fn late_follower_registration_does_not_demote_a_new_leader() {
    let mut fixture = Fixture::default();
    fixture.register(broker(0, 1, version(1, 1)));
    fixture.register(broker(0, 2, version(2, 1)));
    assert!(fixture.register(broker(2, 2, version(1, 1))).is_stale);
    assert_eq!(fixture.members(), "0=h:2");
}

#[test]
fn java_brokers_replace_each_other_as_in_java() {
    let mut fixture = Fixture::default();
    fixture.register(broker(0, 1, version(0, 7)));
    fixture.register(broker(1, 2, version(0, 7)));
    fixture.register(broker(0, 2, version(0, 3)));
    assert_eq!(fixture.members(), "0=h:2");
    fixture.register(with_topics(broker(0, 2, version(0, 1)), &[("t1", READ), ("t2", READ)]));
    assert_eq!(fixture.perm("t1"), Some(READ), "the counter of a Java broker may start anew");
    assert!(!fixture.register(broker(0, 3, version(0, 3))).is_stale);
    assert_eq!(fixture.members(), "0=h:3");
    // A Trireme broker replaces a RocketMQ one, but not the other way around.
    fixture.register(broker(0, 4, version(5, 1)));
    assert!(fixture.register(broker(0, 3, version(0, 9))).is_stale);
    assert_eq!(fixture.members(), "0=h:4");
}

#[test]
fn follower_sets_topics_only_without_a_leader_and_never_to_older_data() {
    let mut fixture = Fixture::default();
    fixture.register(with_topics(broker(1, 2, version(1, 4)), &[("t1", READ_WRITE), ("old", READ_WRITE)]));
    assert_eq!(fixture.perm("old"), Some(READ_WRITE), "a new name server learns topics from any node");
    fixture.register(with_topics(broker(0, 1, version(1, 5)), &[("t1", READ), ("t2", READ_WRITE)]));
    fixture.register(with_topics(broker(1, 2, version(2, 9)), &[("t1", WRITE), ("more", READ_WRITE)]));
    assert_eq!((fixture.perm("t1"), fixture.perm("more")), (Some(READ), None), "somebody leads");

    fixture.close(1);
    fixture.register(with_topics(broker(1, 2, version(3, 4)), &[("t1", WRITE), ("more", READ_WRITE)]));
    assert_eq!(
        (fixture.perm("t1"), fixture.perm("more")),
        (Some(READ), None),
        "older data, despite the newer term"
    );
    fixture.register(with_topics(broker(2, 3, version(3, 6)), &[("t1", WRITE), ("more", READ_WRITE)]));
    assert_eq!(fixture.perm("more"), None, "not the lowest id");
    fixture.register(with_topics(broker(1, 2, version(3, 6)), &[("t1", WRITE), ("more", READ_WRITE)]));
    assert_eq!((fixture.perm("t1"), fixture.perm("more")), (Some(WRITE), Some(READ_WRITE)));
}

#[test]
fn topics_of_a_leader_do_not_go_back_within_a_term() {
    let mut fixture = Fixture::default();
    fixture.register(with_topics(broker(0, 1, version(4, 7)), &[("t1", READ), ("t2", READ_WRITE)]));
    fixture.register(with_topics(broker(0, 1, version(4, 6)), &[("t1", READ_WRITE), ("gone", READ_WRITE)]));
    assert_eq!((fixture.perm("t1"), fixture.perm("gone")), (Some(READ), None));
    fixture.register(with_topics(broker(0, 1, version(4, 7)), &[("t1", READ_WRITE), ("t3", READ_WRITE)]));
    assert_eq!(
        (fixture.perm("t1"), fixture.perm("t3")),
        (Some(4), Some(6)),
        "same version: only what is missing"
    );
    fixture.register(with_topics(broker(0, 2, version(5, 1)), &[("t1", READ_WRITE), ("t2", READ_WRITE)]));
    assert_eq!(fixture.perm("t1"), Some(READ_WRITE), "a new term counts anew");
}

#[test]
fn followers_before_5_0_never_set_topics() {
    let mut fixture = Fixture::default();
    fixture.register(Registration { acting_master: None, ..broker(-1, 1, version(0, 1)) });
    assert_eq!((fixture.members().as_str(), fixture.perm("t1")), ("-1=h:1", None));
    fixture.register(broker(-1, 1, version(0, 2)));
    assert_eq!(fixture.perm("t1"), Some(READ_WRITE));
}

#[test]
fn an_acting_masters_topics_are_read_only() {
    let mut fixture = Fixture::default();
    fixture.register(Registration { acting_master: Some(true), ..broker(1, 1, version(0, 1)) });
    assert_eq!(fixture.perm("t1"), Some(READ));
}

#[test]
fn increment_requires_a_full_registration() {
    let mut fixture = Fixture::default();
    let one = |id, port, counter| with_topics(broker(id, port, version(1, counter)), &[("new", READ_WRITE)]);
    assert_eq!(fixture.register_err(one(0, 1, 2)), RegisterError::SingleTopic { group: "g".into(), id: 0 });
    assert_eq!(fixture.members(), "");
    fixture.register(broker(0, 1, version(1, 1)));
    fixture.register(one(0, 1, 2));
    assert_eq!(
        (fixture.perm("new"), fixture.perm("t1")),
        (Some(READ_WRITE), Some(READ_WRITE)),
        "merged, not replaced"
    );
    assert_eq!(fixture.register_err(one(3, 3, 2)), RegisterError::SingleTopic { group: "g".into(), id: 3 });
    assert_eq!(fixture.members(), "0=h:1");
}

#[test]
fn complete_registration_deletes_only_its_own_topics() {
    let mut table = RouteTable::default();
    table.register(broker(0, 1, version(1, 1)), true, NOW).unwrap();
    table.register(Registration { group: "other".into(), ..broker(0, 9, version(1, 1)) }, true, NOW).unwrap();
    table.register(with_topics(broker(0, 1, version(1, 2)), &[("t3", READ_WRITE)]), true, NOW).unwrap();
    assert_eq!(table.route("t1").unwrap().len(), 2, "one topic is an increment");
    table
        .register(
            with_topics(broker(0, 1, version(1, 3)), &[("t2", READ_WRITE), ("t3", READ_WRITE)]),
            true,
            NOW,
        )
        .unwrap();
    table.check();
    let serves =
        |topic| table.route(topic).unwrap().iter().map(|(group, _)| group.name.clone()).collect::<Vec<_>>();
    assert_eq!(
        (serves("t1"), serves("t2"), serves("t3")),
        (vec!["other".into()], vec!["g".into(), "other".into()], vec!["g".into()])
    );
}

#[test]
fn closing_a_replaced_connection_removes_nothing() {
    let mut fixture = Fixture::default();
    fixture.register(broker(0, 1, version(1, 1)));
    fixture.register(Registration { connection: 77, ..broker(0, 1, version(1, 1)) });
    assert_eq!(fixture.close(1), 0);
    assert_eq!(fixture.members(), "0=h:1");
    assert_eq!(fixture.close(77), 1);
    assert_eq!((fixture.members().as_str(), fixture.perm("t1")), ("", None));
}

#[test]
fn registration_expires_after_its_timeout() {
    let mut fixture = Fixture::default();
    fixture.register(broker(0, 1, version(1, 1)));
    fixture.register(Registration { timeout: Some(Duration::from_secs(10)), ..broker(1, 2, version(1, 1)) });
    assert!(fixture.0.expire(NOW + Duration::from_secs(10)).is_empty());
    assert_eq!(fixture.0.touch("g", "h:2", NOW + Duration::from_secs(5)), Some(version(1, 1)));
    assert_eq!(fixture.0.touch("g", "h:3", NOW), None);
    assert!(fixture.0.expire(NOW + Duration::from_secs(15)).is_empty());
    let removed = fixture.0.expire(NOW + Duration::from_secs(16));
    assert_eq!(removed, [RemovedBroker { group: "g".into(), id: 1, addr: "h:2".into(), connection: 2 }]);
    assert!(fixture.0.expire(NOW + Duration::from_secs(120)).is_empty());
    assert_eq!(fixture.0.expire(NOW + Duration::from_secs(121)).len(), 1);
    fixture.0.check();
}

#[test]
fn unregisters_by_address() {
    let mut fixture = Fixture::default();
    fixture.register(broker(0, 1, version(1, 1)));
    fixture.register(broker(2, 2, version(1, 1)));
    assert_eq!(fixture.0.unregister("g", "h:9"), None);
    assert_eq!(fixture.0.unregister("other", "h:1"), None);
    assert_eq!(fixture.0.unregister("g", "h:1").unwrap().id, 0);
    assert_eq!((fixture.members().as_str(), fixture.perm("t1")), ("2=h:2", Some(READ_WRITE)));
    fixture.0.unregister("g", "h:2");
    assert_eq!(fixture.perm("t1"), None);
    fixture.0.check();
}

#[test]
fn write_permission_is_wiped_until_it_is_added_again() {
    let mut fixture = Fixture::default();
    fixture.register(with_topics(broker(0, 1, version(1, 1)), &[("t1", ALL), ("t2", READ_WRITE)]));
    assert_eq!(fixture.0.wipe_write_perm("other"), 0);
    assert_eq!(fixture.0.wipe_write_perm("g"), 2);
    assert_eq!((fixture.perm("t1"), fixture.perm("t2")), (Some(READ | INHERIT), Some(READ)));
    fixture.register(with_topics(
        broker(0, 1, version(1, 2)),
        &[("t1", ALL), ("t2", READ_WRITE), ("new", READ_WRITE)],
    ));
    assert_eq!(
        (fixture.perm("t1"), fixture.perm("new")),
        (Some(READ | INHERIT), Some(READ)),
        "a new topic changes nothing"
    );
    fixture.0.add_topic("t3", [("g".into(), queues(READ_WRITE))]);
    assert_eq!(fixture.perm("t3"), Some(READ));
    // It also survives a failover, and the loss of all members.
    fixture.register(with_topics(broker(0, 2, version(2, 1)), &[("t1", ALL), ("t2", READ_WRITE)]));
    assert_eq!(fixture.perm("t1"), Some(READ | INHERIT));
    fixture.close(1);
    fixture.close(2);
    fixture.register(with_topics(broker(0, 3, version(3, 1)), &[("t1", ALL), ("t2", READ_WRITE)]));
    assert_eq!(fixture.perm("t2"), Some(READ));
    assert_eq!(fixture.0.add_write_perm("g"), 2);
    assert_eq!((fixture.perm("t1"), fixture.perm("t2")), (Some(READ_WRITE), Some(READ_WRITE)));
    fixture.register(with_topics(broker(0, 3, version(3, 2)), &[("t1", ALL), ("t2", READ_WRITE)]));
    assert_eq!(fixture.perm("t1"), Some(ALL));
}

#[test]
fn adding_write_permission_does_not_override_a_trireme_leader() {
    for (term, expected) in [(1, READ), (0, READ_WRITE)] {
        let mut fixture = Fixture::default();
        let read_only = || with_topics(broker(0, 1, version(term, 1)), &[("t1", READ), ("t2", READ)]);
        fixture.register(read_only());
        fixture.0.add_write_perm("g");
        fixture.register(read_only());
        assert_eq!(fixture.perm("t1"), Some(expected), "in term {term}");
    }
}

fn behind(address: &str, registration: Registration) -> Registration {
    Registration { group_address: Some(address.into()), ..registration }
}

#[test]
fn the_leader_sets_the_group_address_and_it_survives_an_election() {
    let mut fixture = Fixture::default();
    let address = |fixture: &Fixture| fixture.0.route("t1").unwrap()[0].0.address.clone();
    fixture.register(behind("early:1", broker(2, 2, version(1, 1))));
    assert_eq!(address(&fixture).as_deref(), Some("early:1"), "no leader is on record");
    fixture.register(behind("lb:1", broker(0, 1, version(2, 1))));
    fixture.register(behind("stale:1", broker(2, 2, version(2, 1))));
    fixture.register(broker(3, 3, version(2, 1)));
    fixture.register(behind("deposed:1", broker(0, 4, version(1, 1))));
    fixture.0.connection_closed(1);
    assert_eq!(address(&fixture).as_deref(), Some("lb:1"));
    fixture.register(broker(0, 3, version(3, 1)));
    fixture.register(behind("stale:1", broker(2, 2, version(3, 1))));
    assert_eq!(address(&fixture), None, "the new leader has none");
}

#[test]
fn a_drain_address_replaces_the_group_address_until_its_node_leaves() {
    let mut fixture = Fixture::default();
    let routed = |fixture: &Fixture| fixture.0.route("t1").unwrap()[0].0.routed_address().map(str::to_owned);
    fixture.register(broker(0, 1, version(1, 1)));
    fixture.register(Registration { drain_address: Some("lb:2".into()), ..broker(2, 2, version(1, 1)) });
    assert_eq!(routed(&fixture), None, "routes show the nodes");
    fixture.register(behind("lb:1", broker(0, 1, version(1, 1))));
    assert_eq!(routed(&fixture).as_deref(), Some("lb:2"));
    fixture.0.connection_closed(2);
    assert_eq!(routed(&fixture).as_deref(), Some("lb:1"));
}

#[test]
fn the_newest_drain_wins_the_route() {
    let mut fixture = Fixture::default();
    fixture.register(behind("lb:1", broker(0, 1, version(1, 1))));
    // The forgotten drain of member 2 registers again after member 3 began to drain.
    for (id, seconds) in [(2, 1), (3, 2), (2, 3)] {
        let draining =
            Registration { drain_address: Some(format!("lb:{id}")), ..broker(id, id as u16, version(1, 1)) };
        fixture.0.register(draining, false, NOW + Duration::from_secs(seconds)).unwrap();
    }
    assert_eq!(fixture.0.route("t1").unwrap()[0].0.routed_address(), Some("lb:3"));
}

/// A second cluster cannot take over the first one's broker name.
#[test]
fn broker_name_belongs_to_the_cluster_that_registered_it() {
    let mut fixture = Fixture::default();
    fixture.register(broker(0, 1, version(1, 1)));
    let foreign = || Registration { cluster: "c2".into(), ..broker(0, 9, version(7, 1)) };
    let error = fixture.0.register(foreign(), false, NOW).unwrap_err();
    assert!(matches!(&error, RegisterError::OtherCluster { known, .. } if known == "c"), "{error}");
    assert_eq!(fixture.members(), "0=h:1");
    fixture.close(1);
    fixture.register(foreign());
    assert_eq!(fixture.members(), "0=h:9");
}

#[test]
fn topics_are_deleted_everywhere_or_in_one_cluster_and_added_one_by_one() {
    let mut table = RouteTable::default();
    table.register(broker(0, 1, version(1, 1)), false, NOW).unwrap();
    let other = Registration { group: "other".into(), cluster: "c2".into(), ..broker(0, 9, version(1, 1)) };
    table.register(other, false, NOW).unwrap();
    table.delete_topic("t1", Some("c"));
    assert_eq!(table.topics_of_cluster("c").collect::<Vec<_>>(), ["t2"]);
    assert_eq!(table.topics_of_cluster("c2").collect::<Vec<_>>(), ["t1", "t2"]);
    table.delete_topic("t1", Some("c2"));
    table.delete_topic("t2", None);
    table.delete_topic("never", None);
    assert_eq!(table.topics().count(), 0);
    table.add_topic(
        "t3",
        [
            ("g".into(), queues(READ_WRITE)),
            ("unknown".into(), queues(READ_WRITE)),
            ("other".into(), queues(READ_WRITE)),
        ],
    );
    assert_eq!(table.route("t3").unwrap().len(), 1);
    table.add_topic("t4", [("unknown".into(), queues(READ_WRITE))]);
    assert!(table.route("t4").is_none());
    table.check();
}

/// A single bogus registration with a huge term once held the route until the name server restarted.
#[test]
fn rejects_an_implausible_term() {
    let mut fixture = Fixture::default();
    fixture.register(broker(0, 1, version(7, 1)));
    for (id, port) in [(0, 9), (5, 9), (0, 1), (2, 1)] {
        let error = fixture.register_err(broker(id, port, version(1 << 62, 1)));
        assert!(matches!(error, RegisterError::ImplausibleTerm { known: 7, bound: 1_007, .. }), "{error}");
    }
    assert_eq!(fixture.members(), "0=h:1");
    fixture.register(broker(0, 2, version(8, 1)));
    assert_eq!(fixture.members(), "0=h:2");
}

/// A plausible but false term holds only while its sender stays connected.
#[test]
fn forgets_a_term_without_a_leader() {
    let mut fixture = Fixture::default();
    let at = |seconds| NOW + Duration::from_secs(seconds);
    fixture.register(broker(0, 1, version(7, 1)));
    fixture.register(broker(2, 2, version(7, 1)));
    fixture.register(broker(0, 9, version(900, 1)));
    fixture.close(9);
    let mut late =
        |seconds| fixture.0.register(broker(0, 1, version(7, 1)), false, at(seconds)).unwrap().is_stale;
    assert_eq!((late(0), late(30), late(31)), (true, true, false));
    assert_eq!(fixture.members(), "0=h:1 2=h:2");
}

#[test]
fn a_second_group_gets_a_name_only_after_the_first_has_left() {
    let of = |group_id, registration| Registration { group_id: Some(group_id), ..registration };
    let (follower, rival) = (of(1, broker(2, 20, version(3, 1))), of(2, broker(0, 30, version(9, 1))));
    let mut table = Fixture::default();
    table.register(of(1, broker(0, 10, version(3, 1))));
    assert_eq!(table.register(follower.clone()).rival, None);
    table.register(broker(1, 30, version(0, 0)));
    assert!(matches!(table.register_err(rival.clone()), RegisterError::OtherGroup { known: 1, .. }));
    assert_eq!(table.close(30), 0, "its entry from before it had an id is gone");
    assert_eq!(table.register(follower).rival.as_deref(), Some("h:30"));
    table.close(10);
    table.register_err(rival.clone());
    assert!(table.register(broker(0, 40, version(4, 1))).leader_change.is_some(), "RocketMQ has no id");
    table.close(40);
    table.close(20);
    table.register_err(rival.clone()); // the first group may only be restarting
    table.close(30);
    assert!(table.register(rival).leader_change.is_some());
}

#[test]
fn a_leader_without_a_group_id_must_be_known_to_the_members() {
    let (mut table, member_addrs) = (Fixture::default(), Some("h:10;h:20".to_owned()));
    table.register(Registration { group_id: Some(1), member_addrs, ..broker(0, 10, version(3, 1)) });
    assert!(matches!(table.register_err(broker(0, 30, version(9, 1))), RegisterError::OtherGroup { .. }));
    assert!(table.register(broker(0, 20, version(4, 1))).leader_change.is_some());
}

#[test]
fn a_new_group_under_a_known_name_is_reported_unless_it_was_restored() {
    let mut table = RouteTable::default();
    let mut take_over = |id, enforces_access| {
        table.connection_closed(1);
        let registration =
            Registration { group_id: Some(id), enforces_access, ..broker(0, 1, version(1, 1)) };
        table.register(registration, true, Duration::ZERO).unwrap();
        let former = Owner::parse(&table.former("g")?.to_text()).unwrap();
        assert_eq!(former.last_id, id);
        Some((former.id, former.enforces_access))
    };
    let (restored, unrelated) = (7 << 64 | 1, 7 << 64 | 2);
    assert_eq!(take_over(1, true), None);
    for id in [2, unrelated] {
        assert_eq!(take_over(id, false), Some((1, true)));
    }
    assert_eq!(take_over(restored, false), None);
    assert_eq!(take_over(2, true), Some((restored, false)));
    assert!(table.retire("g") && table.former("g").is_none());
    assert!(!table.retire("g"), "the running group stays");
}

#[test]
fn a_copy_that_ran_beside_its_original_needs_a_retirement() {
    let (original, trial, replacement) = (1, 7 << 64 | 1, 8 << 64 | 1);
    let register = |table: &mut RouteTable, id, connection, seconds| {
        let registration = Registration { group_id: Some(id), ..broker(0, connection, version(1, 1)) };
        table.register(registration, true, Duration::from_secs(seconds)).is_ok()
    };
    let mut table = RouteTable::default();
    assert!(register(&mut table, original, 1, 0) && !register(&mut table, trial, 2, 0));
    assert!(register(&mut table, original, 1, 1) && !table.was_taken_over("g", Duration::from_secs(1)));

    let saved =
        table.owners().iter().map(|(name, owner)| (name.clone(), Owner::parse(&owner.to_text()).unwrap()));
    let mut table = RouteTable::default().expecting(table.known().clone(), saved.collect());
    assert!(!register(&mut table, trial, 3, 1_000), "neither a restart nor time helps");
    assert!(register(&mut table, original, 1, 1_000));
    // The original has lost power, so its registration outlasts it.
    assert!(!register(&mut table, replacement, 4, 1_001));
    table.expire(Duration::from_secs(2_000));
    assert!(register(&mut table, replacement, 4, 2_000));
    let was_taken_over =
        |table: &RouteTable, seconds| table.was_taken_over("g", Duration::from_secs(seconds));
    assert!(was_taken_over(&table, 2_001) && !was_taken_over(&table, 3_000));

    table.connection_closed(4);
    assert!(!register(&mut table, trial, 3, 3_000) && table.retire("g"));
    assert!(register(&mut table, trial, 3, 3_000) && was_taken_over(&table, 3_000));
}

#[test]
fn an_increment_applies_only_on_top_of_the_same_leaders_registration() {
    let increment = |term, counter| Registration {
        deleted_topics: Some(vec!["t1".into()]),
        ..with_topics(broker(0, 1, version(term, counter)), &[("t3", READ_WRITE), ("t4", READ_WRITE)])
    };
    let mut table = RouteTable::default();
    let register = |table: &mut RouteTable, new| table.register(new, true, Duration::ZERO).is_ok();
    assert!(!register(&mut table, increment(1, 1)), "the name server has restarted");
    assert!(register(&mut table, broker(0, 1, version(1, 1))) && register(&mut table, increment(1, 2)));
    assert_eq!(table.topics().map(|(topic, _)| topic).collect::<Vec<_>>(), ["t2", "t3", "t4"]);
    assert!(!register(&mut table, increment(2, 3)), "another leader may have come in between");
    assert!(!register(&mut table, Registration { connection: 9, ..increment(1, 3) }));
    table.delete_topic("t1", None);
    assert!(register(&mut table, increment(1, 3)), "it was already gone");
    table.delete_topic("t2", None);
    assert!(!register(&mut table, increment(1, 4)), "only a full registration brings it back");
    table.check();
}

#[test]
fn only_a_whole_series_of_slices_deletes_the_topics_that_it_lacks() {
    let mut table = RouteTable::default();
    table.register(broker(0, 1, version(1, 1)), true, Duration::ZERO).unwrap();
    let mut register = |counter, slice, names: [&str; 2]| {
        let new = with_topics(broker(0, 1, version(1, counter)), &names.map(|name| (name, READ_WRITE)));
        table.register(Registration { slice: Some(slice), ..new }, true, Duration::ZERO).unwrap();
        table.topics().map(|(topic, _)| topic).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(register(2, (1, 3), ["a", "b"]), "a b t1 t2");
    assert_eq!(register(2, (3, 3), ["c", "t2"]), "a b c t1 t2", "a slice is missing");
    register(3, (1, 2), ["a", "b"]);
    assert_eq!(register(4, (2, 2), ["c", "t2"]), "a b c t1 t2", "the versions differ");
    register(4, (1, 2), ["a", "b"]);
    assert_eq!(register(4, (2, 2), ["c", "t2"]), "a b c t2");
}
