//! The quorum's messages, and its log with entries, changes of the members and snapshots.

use millrace_cluster::{
    metadata::{Member, MetadataRecord, NodeId, record::DecodeError},
    raft::{Quorum, QuorumConfig, found, images_in, quorum::Urgency},
};
use prost::Message as _;
use raft::eraftpb::{ConfState, Entry, Message, Snapshot, SnapshotMetadata};

use super::{Samples, check, stored};

const FOUNDER: NodeId = NodeId(1);
const JOINER: NodeId = NodeId(2);

/// Generated code writes these bytes, so another generator or codec could change them.
#[test]
fn raft_message_1() {
    let entry = Entry {
        entry_type: 2,
        term: 21,
        index: 22,
        data: b"data".to_vec(),
        context: b"context".to_vec(),
        sync_log: true,
    };
    let members = ConfState {
        voters: vec![1, 1 << 32 | 2],
        learners: vec![3],
        voters_outgoing: vec![4],
        learners_next: vec![5],
        auto_leave: true,
    };
    let snapshot = Snapshot {
        data: b"image".to_vec(),
        metadata: Some(SnapshotMetadata {
            conf_state: Some(members),
            index: 31,
            term: 32,
        }),
    };
    let full = Message {
        msg_type: 3,
        to: 2,
        from: 1 << 32 | 3,
        term: 4,
        log_term: 5,
        index: 6,
        entries: vec![entry, Entry::default()],
        commit: 8,
        commit_term: 15,
        snapshot: Some(snapshot),
        request_snapshot: 13,
        reject: true,
        reject_hint: 11,
        context: b"read".to_vec(),
        deprecated_priority: 14,
        priority: -16,
    };
    let mut messages = vec![("every field".to_owned(), full)];
    for msg_type in 0..=18 {
        let message = Message {
            msg_type,
            to: 2,
            ..Message::default()
        };
        messages.push((format!("{:?}", message.get_msg_type()), message));
    }
    let decode = |bytes: &[u8]| Message::decode(bytes).map_err(|e| DecodeError::new(&e.to_string()));
    check("raft-message-1", &messages, Message::encode_to_vec, decode);
}

fn member(node: NodeId) -> Member {
    Member {
        node,
        directory: *b"id of the folder",
        generation: 3,
        address: format!("192.0.2.{node}:9192"),
        voter: true,
    }
}

fn open(node: NodeId, log: &[Vec<u8>]) -> Quorum {
    let config = QuorumConfig {
        node,
        generation: member(node).generation,
        tick_ms: 10,
        election_ms: 1_000,
        heartbeat_ms: 10,
        seed: 1,
    };
    Quorum::new(&config, log).expect("the log is read")
}

/// Runs a member's steps. Returns what it `sent` and `stored`.
fn settle(quorum: &mut Quorum) -> Samples {
    let mut done = Samples::new();
    while let Some(begun) = quorum.begin() {
        done.extend(begun.persist.map(|bytes| ("stored".into(), bytes)));
        let later = quorum.finish().expect("the entries are understood").send;
        done.extend(begun.send.into_iter().chain(later).map(|m| ("sent".into(), m.bytes)));
        if let Some(due) = quorum.snapshot_due(true) {
            done.push(("stored".into(), quorum.compact(due.write())));
        }
    }
    done
}

fn named(samples: &Samples, name: &str) -> Vec<Vec<u8>> {
    let chosen = samples.iter().filter(|sample| sample.0 == name);
    chosen.map(|(_, bytes)| bytes.clone()).collect()
}

fn topic(name: &str) -> MetadataRecord {
    MetadataRecord::Topic {
        id: [name.as_bytes()[0]; 16],
        name: name.into(),
    }
}

fn founding() -> Vec<u8> {
    found("cluster", vec![member(FOUNDER)], 2, vec![topic("first")])
}

/// A node joins a founder, gets a snapshot, becomes a voter, and takes part in a change. Returns what
/// the joiner `received`, `sent` and `stored`.
fn joining() -> Samples {
    let (mut founder, mut joiner) = (open(FOUNDER, &[founding()]), open(JOINER, &[]));
    let mut history = Samples::new();
    settle(&mut founder);
    for change in [MetadataRecord::Member(member(JOINER)), topic("second")] {
        founder
            .propose(Urgency::Client, 7, founder.image().version, vec![change])
            .expect("it leads");
        for _ in 0..6 {
            founder.reconcile_voters().expect("it leads");
            let mut messages = named(&settle(&mut founder), "sent");
            messages.extend(founder.tick().into_iter().map(|m| m.bytes));
            for message in messages {
                let done = receive(&mut joiner, message);
                for answer in named(&done, "sent") {
                    founder.receive(JOINER, &answer, 0).expect("a message");
                }
                history.extend(done);
            }
        }
    }
    history
}

fn receive(joiner: &mut Quorum, message: Vec<u8>) -> Samples {
    joiner.receive(FOUNDER, &message, 0).expect("a message");
    [vec![("received".into(), message)], settle(joiner)].concat()
}

fn assert_has_joined(quorum: &Quorum) {
    let (mut voters, learners) = quorum.members();
    voters.sort();
    assert_eq!((voters, learners), (vec![FOUNDER, JOINER], Vec::new()));
    assert_eq!(quorum.image().member(JOINER), Some(&member(JOINER)));
    assert!(quorum.image().topic("first").is_some());
}

#[test]
fn quorum_founding_1() {
    let samples = stored("quorum-founding-1", || vec![("stored".into(), founding())]);
    assert_eq!(named(&samples, "stored"), [founding()]);
    let quorum = open(FOUNDER, &named(&samples, "stored"));
    assert!(quorum.is_alone() && quorum.image().topic("first").is_some());
}

#[test]
fn quorum_joining_1_is_answered_and_stored_as_before() {
    let history = stored("quorum-joining-1", joining);
    let mut joiner = open(JOINER, &[]);
    let messages = named(&history, "received").into_iter();
    let repeated: Samples = messages.flat_map(|message| receive(&mut joiner, message)).collect();
    assert_eq!(repeated, history);
    assert_has_joined(&joiner);
    assert!(joiner.image().topic("second").is_some());
}

#[test]
fn the_log_of_quorum_joining_1_is_read() {
    let log = named(&stored("quorum-joining-1", joining), "stored");
    let mut joiner = open(JOINER, &log);
    settle(&mut joiner);
    assert_has_joined(&joiner);
    assert_eq!(joiner.term(), 2);
    // The last change is in the log, though only the leader knows that it is committed.
    let images = images_in(&log).expect("the log is read");
    assert!(images[0].topic("second").is_some());
}
